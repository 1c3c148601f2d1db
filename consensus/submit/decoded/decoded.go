// Package decoded carries the proofs of a request from the check of roles to the queue, so that a node decodes each
// only once.
package decoded

import (
	"context"

	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/pci"
)

// Proofs are the decoded submissions of one request. One goroutine fills them before it submits anything. After that,
// many may read them. A nil value keeps nothing.
type Proofs map[place]proof

// place identifies a submission by its memory, which must not change. Unlike a position in a list, it cannot come to
// mean another submission when refused ones are left out.
type place struct {
	first *byte
	size  int
}

type proof struct {
	envelope *pci.Envelope
	texts    []detached.Text
}

func placeOf(submission []byte) place {
	if len(submission) == 0 {
		return place{}
	}
	return place{&submission[0], len(submission)}
}

type contextKey struct{}

// NewContext returns a context with empty [Proofs].
func NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, Proofs{})
}

// From returns the proofs of a context, or nil.
func From(ctx context.Context) Proofs {
	proofs, _ := ctx.Value(contextKey{}).(Proofs)
	return proofs
}

// Add decodes a submission and keeps it for [Proofs.Open]. It fails with a [*pci.Reject] if the envelope is malformed.
func (p Proofs) Add(submission []byte) (*pci.Envelope, error) {
	envelope, texts, err := detached.Open(submission)
	if err != nil {
		// A fault in the texts is left to the queue, which charges the sender for it.
		return detached.Envelope(submission, pci.Decode)
	}

	if p != nil {
		p[placeOf(submission)] = proof{envelope, texts}
	}
	return envelope, nil
}

// Open is [detached.Open], but does not decode a submission again that was added.
func (p Proofs) Open(submission []byte) (*pci.Envelope, []detached.Text, error) {
	if kept, ok := p[placeOf(submission)]; ok {
		return kept.envelope, kept.texts, nil
	}
	return detached.Open(submission)
}
