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
	Step  spanID
}

// spanID identifies a step of a trace in a message between nodes.
type spanID struct {
	Trace [16]byte
	Span  [8]byte
}

func spanIDOf(span oteltrace.SpanContext) spanID {
	return spanID{Trace: span.TraceID(), Span: span.SpanID()}
}

func (id spanID) spanContext() oteltrace.SpanContext {
	return oteltrace.NewSpanContext(oteltrace.SpanContextConfig{TraceID: id.Trace, SpanID: id.Span})
}

type submissionTraces struct {
	proofs      []tracedProofs
	verifyStart time.Time // when the leader began to verify the submission
	verifyEnd   time.Time
}

// cloneForRetry returns the traces for another attempt. Goroutines that still work on the last attempt write their
// times there.
func (t *submissionTraces) cloneForRetry() *submissionTraces {
	if t == nil {
		return nil
	}
	return &submissionTraces{proofs: t.proofs}
}

func (q *Queue) tracesFromContext(ctx context.Context) *submissionTraces {
	if q.cfg.Traces == nil {
		return nil
	}
	span := oteltrace.SpanContextFromContext(ctx)
	if !span.IsValid() {
		return nil
	}
	return &submissionTraces{proofs: []tracedProofs{{Step: spanIDOf(span)}}}
}

func (q *Queue) tracesFromRequest(request *submitRequest) *submissionTraces {
	if q.cfg.Traces == nil || len(request.Traces) == 0 || len(request.Traces) > len(request.Proofs) {
		return nil
	}
	return &submissionTraces{proofs: request.Traces}
}

// traceForward begins a step for each trace in a call. It also returns the contexts with which the other node continues
// the traces.
func (q *Queue) traceForward(batch []*submission, to string) (spans []oteltrace.Span, sent []tracedProofs) {
	first := 0
	for _, s := range batch {
		if s.ticket != "" {
			continue
		}
		if s.traces != nil {
			for _, t := range s.traces.proofs {
				span := q.cfg.Traces.Begin(t.Step.spanContext(), "forward")
				span.SetAttributes(attribute.String("bizra.peer_id", to))
				spans = append(spans, span)
				sent = append(sent, tracedProofs{First: first + t.First, Step: spanIDOf(span.SpanContext())})
			}
		}
		first += len(s.raw)
	}

	return spans, sent
}

func (q *Queue) traceEntry(batch []proofRef, proposed, applied time.Time, err error) {
	for _, p := range batch {
		if p.sub.traces == nil {
			continue
		}
		for _, t := range p.sub.traces.proofs {
			if t.First != p.index {
				continue
			}

			parent := t.Step.spanContext()
			q.cfg.Traces.Step(parent, "verify", p.sub.traces.verifyStart, p.sub.traces.verifyEnd)
			q.cfg.Traces.Step(parent, "wait for a log entry", p.sub.traces.verifyEnd, proposed)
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
