package submit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of the proofs in flight on one node.
const (
	inFlightProofsMax    = 32 << 10
	inFlightBytesMax     = 128 << 20
	sourceShare          = 4 // one source gets at most 1/sourceShare of the two limits above
	sourcesMax           = 4096
	badSignaturesBurst   = 256 // bad signatures, and other proofs without an entry, that a client may send at once
	badSignaturesPerSec  = 32  // and per second in the long run
	overloadedRetryAfter = time.Second
)

type sourceKey struct{}

// WithSource returns a context that names the source of a submission, its sender, for example by the address of an HTTP
// client. Sources take turns when proofs are verified. A named source that sends too many bad signatures is rejected
// for a while. All submissions without a name share one source.
func WithSource(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, sourceKey{}, sourceName{name: name, isClient: true})
}

type sourceName struct {
	name string
	// isClient is true if the source is responsible for its proofs. A node that forwards proofs is not: rejecting it
	// would also hit its other clients.
	isClient bool
}

// sourceNameFrom returns the name from [WithSource], or the zero name.
func sourceNameFrom(ctx context.Context) sourceName {
	s, _ := ctx.Value(sourceKey{}).(sourceName)
	return s
}

// source is a sender of proofs. Queue.mu guards its fields.
type source struct {
	name       sourceName
	proofs     int        // in flight on this node
	bytes      int        // of these proofs
	debt       float64    // leaky bucket of bad signatures and other wasted work; see charge.go
	debtAt     time.Time  // when debt was last updated
	unverified []proofRef // oldest first
	servedCost float64    // total cost of its verified proofs; the lowest is served next
}

// currentDebt returns the source's debt: a leaky bucket of the work that this sender has wasted, in units of one bad
// signature. It first drains [badSignaturesPerSec] for the time since the last update. The caller must hold Queue.mu.
func (s *source) currentDebt(now time.Time) float64 {
	if s.debt > 0 {
		s.debt = max(0, s.debt-now.Sub(s.debtAt).Seconds()*badSignaturesPerSec)
		s.debtAt = now
	}
	return s.debt
}

// addDebt adds to the leaky bucket of the work that this sender has wasted, in units of one bad signature. The caller
// must hold Queue.mu.
func (s *source) addDebt(amount float64, now time.Time) {
	s.debt = s.currentDebt(now) + amount
	s.debtAt = now
}

// getOrCreateSource returns the accounting state of the named sender of proofs, and creates it if necessary. If the
// table is full, new names share the unnamed source. The caller must hold mu.
func (q *Queue) getOrCreateSource(name sourceName, now time.Time) *source {
	if s, ok := q.sources[name]; ok {
		return s
	}
	if len(q.sources) >= sourcesMax && !q.sweepSources(now) {
		name = sourceName{}
		if s, ok := q.sources[name]; ok {
			return s
		}
	}

	s := &source{name: name}
	q.sources[name] = s
	return s
}

// sweepSources makes room in the table of senders. It removes those without proofs in flight and without recent bad
// proofs, and reports whether there were any. The caller must hold mu.
func (q *Queue) sweepSources(now time.Time) bool {
	// The table may stay full, so do not scan it for every new name.
	if now.Sub(q.sourcesSweptAt) < time.Second {
		return false
	}
	q.sourcesSweptAt = now
	before := len(q.sources)
	for _, s := range q.sources {
		q.removeSourceIfIdle(s, now)
	}
	return len(q.sources) < before
}

// removeSourceIfIdle forgets a sender if it has no proofs in flight and no debt, which bad proofs add and time drains.
// The caller must hold mu.
func (q *Queue) removeSourceIfIdle(s *source, now time.Time) {
	if s.proofs == 0 && s.currentDebt(now) == 0 {
		delete(q.sources, s.name)
	}
}

// admit reserves capacity for proofs of the named source, the client or node that sent them, and returns their
// submission. The caller must pass it to [Queue.release]. It returns an error if the proofs are too large, the queue is
// closed, or the source or this node is overloaded.
func (q *Queue) admit(name sourceName, raw [][]byte, document []byte) (*submission, error) {
	if err := checkSubmissionSize(raw); err != nil {
		return nil, err
	}

	switch {
	case len(document) > federation.DocumentBytesMax:
		return nil, fmt.Errorf("%w: a federation document of %d bytes (limit %d)",
			ErrTooLarge, len(document), federation.DocumentBytesMax)
	case document != nil && len(raw) != 1:
		return nil, fmt.Errorf("%w: %d proofs with a federation document: only one proof can adopt it",
			ErrTooLarge, len(raw))
	}

	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.closed {
		return nil, region.NotCommitted(region.ErrClosed)
	}

	s := q.getOrCreateSource(name, now)
	size := totalBytes(raw) + len(document)
	if err := q.checkAdmission(s, len(raw), size, now); err != nil {
		q.cfg.Overloaded(len(raw))
		q.removeSourceIfIdle(s, now)
		return nil, err
	}

	q.addAdmitted(s, len(raw), size)
	q.wg.Add(1) // Close waits for release
	return &submission{raw: raw, document: document, source: s, bytes: size, done: make(chan struct{})}, nil
}

// checkSubmissionSize returns [ErrTooLarge] if there are too many proofs or bytes for one submission.
func checkSubmissionSize(raw [][]byte) error {
	if size := totalBytes(raw); len(raw) > ProofsMax || size > BytesMax {
		return fmt.Errorf("%w: %d proofs of %d bytes (limits: %d proofs, %d bytes)",
			ErrTooLarge, len(raw), size, ProofsMax, BytesMax)
	}
	return nil
}

// checkAdmission returns an overload error if the sender s is a client with too much debt, which bad proofs add and
// time drains. It also does if the additional proofs and bytes would exceed the in-flight limits of this node, or the
// fraction of them, 1/[sourceShare], that one sender may use. The caller must hold mu.
func (q *Queue) checkAdmission(s *source, proofs, bytes int, now time.Time) error {
	if debt := s.currentDebt(now); s.name.isClient && debt > badSignaturesBurst {
		return &region.OverloadedError{
			Cause: errors.New("too many of your proofs had an invalid signature, were signed by an unknown agent, " +
				"or were otherwise rejected without a ledger entry"),
			RetryAfter: time.Duration((debt - badSignaturesBurst) / badSignaturesPerSec * float64(time.Second)),
		}
	}

	sourceFull := s.proofs+proofs > inFlightProofsMax/sourceShare || s.bytes+bytes > inFlightBytesMax/sourceShare
	nodeFull := q.admittedProofs+proofs > inFlightProofsMax || q.admittedBytes+bytes > inFlightBytesMax
	if sourceFull || nodeFull {
		return &region.OverloadedError{
			Cause:      errors.New("too many proofs are in flight on this node"),
			RetryAfter: overloadedRetryAfter,
		}
	}

	return nil
}

// addAdmitted adds to the in-flight proofs and bytes of a source and of this node. Negative numbers release them. The
// caller must hold mu.
func (q *Queue) addAdmitted(s *source, proofs, bytes int) {
	q.admittedProofs += proofs
	q.admittedBytes += bytes
	s.proofs += proofs
	s.bytes += bytes
}

// release frees the capacity that [Queue.admit] reserved for a submission.
func (q *Queue) release(s *submission) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.addAdmitted(s.source, -len(s.raw), -s.bytes)
	q.removeSourceIfIdle(s.source, time.Now())
	q.wg.Done()
}

func totalBytes(raw [][]byte) int {
	n := 0
	for _, b := range raw {
		n += len(b)
	}
	return n
}
