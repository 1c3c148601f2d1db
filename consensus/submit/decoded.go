package submit

import (
	"context"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// DecodedProofs are the decoded submissions of one request. They are passed from the role check to the queue, so that a
// node decodes each only once. One goroutine fills them before it submits anything. After that, many may read them. A
// nil value keeps nothing.
type DecodedProofs map[sliceID]decodedProof

// sliceID identifies a submission by its memory, which must not change. Unlike a position in a list, it cannot come to
// mean another submission when refused ones are left out.
type sliceID struct {
	first *byte
	size  int
}

type decodedProof struct {
	envelope    *pci.Envelope
	attachments []attachment.Attachment
}

func sliceIDOf(submission []byte) sliceID {
	if len(submission) == 0 {
		return sliceID{}
	}
	return sliceID{&submission[0], len(submission)}
}

type decodedKey struct{}

// WithDecoded returns a context with empty [DecodedProofs].
func WithDecoded(ctx context.Context) context.Context {
	return context.WithValue(ctx, decodedKey{}, DecodedProofs{})
}

// DecodedFrom returns the proofs of a context, or nil.
func DecodedFrom(ctx context.Context) DecodedProofs {
	proofs, _ := ctx.Value(decodedKey{}).(DecodedProofs)
	return proofs
}

// Add decodes a submission and keeps it for [DecodedProofs.Open]. It fails with a [*pci.Reject] if the envelope is
// malformed.
func (p DecodedProofs) Add(submission []byte) (*pci.Envelope, error) {
	envelope, attachments, err := attachment.Open(submission)
	if err != nil {
		// A fault in the attachments is left to the queue, which charges the sender for it.
		return attachment.Envelope(submission, pci.Decode)
	}

	if p != nil {
		p[sliceIDOf(submission)] = decodedProof{envelope, attachments}
	}
	return envelope, nil
}

// Open is [attachment.Open], but does not decode a submission again that was added.
func (p DecodedProofs) Open(submission []byte) (*pci.Envelope, []attachment.Attachment, error) {
	if cached, ok := p[sliceIDOf(submission)]; ok {
		return cached.envelope, cached.attachments, nil
	}
	return attachment.Open(submission)
}
