package submit

import (
	"context"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// DecodedProofs caches the decoded proofs of one request. It is passed from the role check to the queue, so that a node
// decodes each proof only once. One goroutine fills it before it submits anything. After that, many may read it. A nil
// value caches nothing.
type DecodedProofs map[sliceID]decodedProof

// sliceID identifies an encoded proof by its address and length, so its bytes must not change. Unlike an index, it
// still refers to the same proof after rejected ones are filtered out.
type sliceID struct {
	first *byte
	size  int
}

type decodedProof struct {
	envelope    *pci.Envelope
	attachments []attachment.Attachment
}

// sliceIDOf identifies an encoded proof by the address and length of its bytes, as a cache key that needs no hashing of
// the content.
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

// DecodedFrom returns the [DecodedProofs] of a context, or nil.
func DecodedFrom(ctx context.Context) DecodedProofs {
	proofs, _ := ctx.Value(decodedKey{}).(DecodedProofs)
	return proofs
}

// Add decodes a proof with its attachments and caches it for [DecodedProofs.Open]. The role check calls it, so that the
// queue need not decode the proof again. It fails with a [*pci.Reject] if the envelope is malformed.
func (p DecodedProofs) Add(submission []byte) (*pci.Envelope, error) {
	envelope, attachments, err := attachment.Open(submission)
	if err != nil {
		// If only the attachments are invalid, leave the rejection to the queue, which counts it against the sender's
		// rate limit.
		return attachment.Envelope(submission, pci.Decode)
	}

	if p != nil {
		p[sliceIDOf(submission)] = decodedProof{envelope, attachments}
	}
	return envelope, nil
}

// Open is like [attachment.Open], but returns the cached result for a proof that was added.
func (p DecodedProofs) Open(submission []byte) (*pci.Envelope, []attachment.Attachment, error) {
	if cached, ok := p[sliceIDOf(submission)]; ok {
		return cached.envelope, cached.attachments, nil
	}
	return attachment.Open(submission)
}
