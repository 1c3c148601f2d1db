// Package trace records per-step timings for traced proofs using the OpenTelemetry SDK.
//
// A client enables tracing by submitting a proof with a traceparent header (https://www.w3.org/TR/trace-context).
// Nothing is recorded for other proofs or without a [Recorder]. Package storage/otlp exports the spans.
package trace

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	oteltrace "go.opentelemetry.io/otel/trace"
)

// Header is the name of the HTTP header that [Parse] reads.
const Header = "Traceparent"

// Scope is the name of the instrumentation scope of all spans.
const Scope = "github.com/bizra/bizra/internal/trace"

// spansMax limits the spans that wait to be exported. Further ones are dropped.
const spansMax = 8192

// Parse reads a header. The result is not valid if the header is not, or if the client does not record the trace.
func Parse(header string) oteltrace.SpanContext {
	ctx := propagation.TraceContext{}.Extract(context.Background(), propagation.HeaderCarrier{Header: {header}})
	parent := oteltrace.SpanContextFromContext(ctx)
	if !parent.IsSampled() {
		return oteltrace.SpanContext{}
	}
	return parent
}

// Recorder makes spans, and holds the ended ones until they are exported. It replaces the SDK's batch processor, which
// drops a batch whose export fails, and does not tell its owner how many spans it has dropped.
type Recorder struct {
	Dropped atomic.Int64 // number of spans dropped because too many waited

	tracer oteltrace.Tracer

	mu    sync.Mutex
	spans []sdktrace.ReadOnlySpan
}

// NewRecorder returns an empty recorder. It starts no goroutine, and need not be closed.
func NewRecorder() *Recorder {
	r := new(Recorder)
	// The client has decided to record the trace, so the node does not sample again.
	provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(r), sdktrace.WithSampler(sdktrace.AlwaysSample()))
	r.tracer = provider.Tracer(Scope)
	return r
}

// Begin starts a step within another one. The caller ends it.
func (r *Recorder) Begin(parent oteltrace.SpanContext, name string, opts ...oteltrace.SpanStartOption) oteltrace.Span {
	ctx := oteltrace.ContextWithSpanContext(context.Background(), parent)
	_, span := r.tracer.Start(ctx, name, opts...)
	return span
}

// Step records a step that has begun and ended.
func (r *Recorder) Step(parent oteltrace.SpanContext, name string, begin, end time.Time) {
	span := r.Begin(parent, name, oteltrace.WithTimestamp(begin))
	span.End(oteltrace.WithTimestamp(end))
}

// End ends a step now. The step has failed unless err is nil.
func End(span oteltrace.Span, err error) {
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
	}
	span.End()
}

// ExportSpans implements [sdktrace.SpanExporter]. It keeps the spans for [Recorder.Take], and never fails.
func (r *Recorder) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	kept := min(len(spans), spansMax-len(r.spans))
	r.spans = append(r.spans, spans[:kept]...)
	r.Dropped.Add(int64(len(spans) - kept))
	return nil
}

// Shutdown implements [sdktrace.SpanExporter].
func (*Recorder) Shutdown(context.Context) error { return nil }

// Take removes and returns the oldest spans, at most the given number.
func (r *Recorder) Take(most int) []sdktrace.ReadOnlySpan {
	r.mu.Lock()
	defer r.mu.Unlock()

	n := min(most, len(r.spans))
	taken := slices.Clone(r.spans[:n])
	r.spans = slices.Delete(r.spans, 0, n)
	return taken
}
