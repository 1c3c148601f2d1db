package submit

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"
	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/internal/trace"
)

// tracedProofs assigns some proofs of a submission to a step of a trace.
type tracedProofs struct {
	_     struct{} `cbor:",toarray"`
	First int      // index of the first of these proofs, which represents them all
	Step  stepID
}

// stepID identifies a step of a trace in a message between nodes.
type stepID struct {
	Trace [16]byte
	Span  [8]byte
}

func stepIDOf(step oteltrace.SpanContext) stepID {
	return stepID{Trace: step.TraceID(), Span: step.SpanID()}
}

func (id stepID) spanContext() oteltrace.SpanContext {
	return oteltrace.NewSpanContext(oteltrace.SpanContextConfig{TraceID: id.Trace, SpanID: id.Span})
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
	step := oteltrace.SpanContextFromContext(ctx)
	if !step.IsValid() {
		return nil
	}
	return &traced{proofs: []tracedProofs{{Step: stepIDOf(step)}}}
}

func (q *Queue) tracesIn(request *submitRequest) *traced {
	if q.cfg.Traces == nil || len(request.Traces) == 0 || len(request.Traces) > len(request.Proofs) {
		return nil
	}
	return &traced{proofs: request.Traces}
}

// traceForward begins a step for each trace in a call. It also returns the contexts with which the other node continues
// the traces.
func (q *Queue) traceForward(load []*submission, to string) (steps []oteltrace.Span, sent []tracedProofs) {
	first := 0
	for _, s := range load {
		if s.ticket != "" {
			continue
		}
		if s.traced != nil {
			for _, t := range s.traced.proofs {
				step := q.cfg.Traces.Begin(t.Step.spanContext(), "forward")
				step.SetAttributes(attribute.String("bizra.peer_id", to))
				steps = append(steps, step)
				sent = append(sent, tracedProofs{First: first + t.First, Step: stepIDOf(step.SpanContext())})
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

			parent := t.Step.spanContext()
			q.cfg.Traces.Step(parent, "verify", p.of.traced.began, p.of.traced.wasVerified)
			q.cfg.Traces.Step(parent, "wait for a log entry", p.of.traced.wasVerified, proposed)
			commit := q.cfg.Traces.Begin(parent, "commit", oteltrace.WithTimestamp(proposed))
			commit.SetAttributes(attribute.Int("bizra.proofs", len(batch)))
			if err != nil || applied.IsZero() {
				trace.End(commit, err)
				continue
			}

			commit.End(oteltrace.WithTimestamp(applied))
			q.cfg.Traces.Step(parent, "apply", applied, time.Now())
		}
	}
}
