package submit

import (
	"context"
	"time"

	"github.com/bizra/bizra/internal/trace"
)

// tracedProofs assigns some proofs of a submission to a step of a trace.
type tracedProofs struct {
	_     struct{} `cbor:",toarray"`
	First int      // index of the first of these proofs, which represents them all
	Step  trace.Context
}

type traced struct {
	proofs      []tracedProofs
	began       time.Time // when the leader began to verify the submission
	wasVerified time.Time
}

// again returns the traces for another attempt. Goroutines that still work on the last attempt write their times there.
func (t *traced) again() *traced {
	if t == nil {
		return nil
	}
	return &traced{proofs: t.proofs}
}

func (q *Queue) tracesOf(ctx context.Context) *traced {
	if q.cfg.Traces == nil {
		return nil
	}
	step := trace.From(ctx)
	if step.IsZero() {
		return nil
	}
	return &traced{proofs: []tracedProofs{{Step: step}}}
}

func (q *Queue) tracesIn(request *submitRequest) *traced {
	if q.cfg.Traces == nil || len(request.Traces) == 0 || len(request.Traces) > len(request.Proofs) {
		return nil
	}
	return &traced{proofs: request.Traces}
}

// traceForward begins a step for each trace in a call. It also returns the contexts with which the other node continues
// the traces.
func (q *Queue) traceForward(load []*submission, to string) (steps []*trace.Span, sent []tracedProofs) {
	first := 0
	for _, s := range load {
		if s.traced != nil {
			for _, t := range s.traced.proofs {
				step := trace.Begin(t.Step, "forward")
				step.Set("bizra.peer_id", to)
				steps = append(steps, step)
				sent = append(sent, tracedProofs{First: first + t.First, Step: step.Context})
			}
		}
		first += len(s.raw)
	}

	return steps, sent
}

func (q *Queue) traceEntry(batch []proof, proposed, applied time.Time, err error) {
	for _, p := range batch {
		if p.of.traced == nil {
			continue
		}
		for _, t := range p.of.traced.proofs {
			if t.First != p.at {
				continue
			}

			q.cfg.Traces.Step(t.Step, "verify", p.of.traced.began, p.of.traced.wasVerified)
			q.cfg.Traces.Step(t.Step, "wait for a log entry", p.of.traced.wasVerified, proposed)
			commit := trace.Begin(t.Step, "commit")
			commit.Begin = proposed
			commit.Set("bizra.proofs", int64(len(batch)))
			if err != nil || applied.IsZero() {
				q.cfg.Traces.End(commit, err)
				continue
			}

			q.cfg.Traces.EndAt(commit, applied)
			q.cfg.Traces.Step(t.Step, "apply", applied, time.Now())
		}
	}
}
