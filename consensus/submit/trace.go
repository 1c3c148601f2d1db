package submit

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"
	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/internal/trace"
)

// tracedProofs assigns consecutive proofs of a submission to a parent span.
type tracedProofs struct {
	_     struct{} `cbor:",toarray"`
	First int      // index of the first of these proofs, which represents them all
	Step  spanID
}

// spanID identifies an OpenTelemetry span in a message between nodes.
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

// submissionTraces has the parent spans of a submission, and the times for the spans that [Queue.traceEntry] records.
type submissionTraces struct {
	proofs      []tracedProofs
	verifyStart time.Time // when the leader began to verify the submission
	verifyEnd   time.Time // when it was queued for a Raft entry
}

// cloneForRetry returns a copy without the times, or nil if t is nil. Goroutines that still work on the previous
// attempt keep writing to the original.
func (t *submissionTraces) cloneForRetry() *submissionTraces {
	if t == nil {
		return nil
	}
	return &submissionTraces{proofs: t.proofs}
}

// tracesFromContext returns the traces of a local submission, whose parent is the span in ctx. It returns nil if
// tracing is off or ctx has no span.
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

// tracesFromRequest returns the traces of a forwarded submission. It returns nil if tracing is off, or the request has
// no traces or more traces than proofs.
func (q *Queue) tracesFromRequest(request *submitRequest) *submissionTraces {
	if q.cfg.Traces == nil || len(request.Traces) == 0 || len(request.Traces) > len(request.Proofs) {
		return nil
	}
	return &submissionTraces{proofs: request.Traces}
}

// traceForward starts a "forward" span for each trace in a batch. It returns the spans, which the caller must end, and
// their IDs for the request, with which the other node continues the traces.
func (q *Queue) traceForward(batch []*submission, to string) (spans []oteltrace.Span, sent []tracedProofs) {
	first := 0
	for _, s := range batch {
		if s.ticket != "" {
			continue // a poll carries no proofs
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

// traceEntry records the spans of the traced proofs in a Raft entry: verification, waiting, commit and apply. proposed
// and applied are when the entry was proposed and when this node began to apply it.
func (q *Queue) traceEntry(batch []proofRef, proposed, applied time.Time, err error) {
	for _, p := range batch {
		if p.sub.traces == nil {
			continue
		}
		for _, t := range p.sub.traces.proofs {
			// A trace covers several consecutive proofs, and is recorded only with the first.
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
