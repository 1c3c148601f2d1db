package otlp

import (
	"context"
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	oteltrace "go.opentelemetry.io/otel/trace"
	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	traces "go.opentelemetry.io/proto/slim/otlp/trace/v1"

	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/trace"
)

// TraceExporter sends the spans of traced proofs. Spans are lost if too many wait, or if the node stops.
type TraceExporter struct {
	cfg  Config
	from *trace.Recorder
	to   *sender
	sent prometheus.Counter

	waiting []sdktrace.ReadOnlySpan // from the recorder, and not accepted yet
}

// NewTraceExporter returns an exporter for the spans of a recorder.
func NewTraceExporter(from *trace.Recorder, cfg Config) (*TraceExporter, error) {
	to, err := newSender(cfg.Receiver, tracesPath, cfg.Version)
	if err != nil {
		return nil, err
	}

	m := instrument.New(cfg.Metrics, "bizra_traces", nil)
	instrument.Register(m, prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "bizra_traces_spans_dropped_total",
		Help: "Spans of traced proofs dropped because the queue was full or the receiver rejected them.",
	}, func() float64 { return float64(from.Dropped.Load()) }))
	return &TraceExporter{
		cfg:  cfg,
		from: from,
		to:   to,
		sent: m.Counter("spans_sent_total", "Spans of traced proofs accepted by the receiver."),
	}, nil
}

// Run sends spans until the context ends.
func (e *TraceExporter) Run(ctx context.Context) {
	defer e.to.client.CloseIdleConnections()

	pause := interval
	last := ""
	for periodic.Sleep(ctx, pause) == nil {
		err := e.sendAll(ctx)
		pause = interval
		if err == nil {
			last = ""
			continue
		}
		if busy, ok := errors.AsType[*busyError](err); ok {
			pause = max(pause, busy.retryAfter)
		}
		if err.Error() != last && ctx.Err() == nil {
			last = err.Error()
			e.cfg.Log.Warn("failed to export spans to the trace receiver", "error", err)
		}
	}
}

// sendAll sends all recorded spans. It drops spans that the receiver refuses. After other errors, it keeps them for the
// next call.
func (e *TraceExporter) sendAll(ctx context.Context) error {
	for {
		if len(e.waiting) == 0 {
			e.waiting = e.from.Take(batchMax)
		}
		if len(e.waiting) == 0 {
			return nil
		}

		_, err := e.to.send(ctx, e.buildRequest(e.waiting))
		switch {
		case err == nil:
			e.sent.Add(float64(len(e.waiting)))
		case errors.Is(err, errRefused):
			e.from.Dropped.Add(int64(len(e.waiting)))
		default:
			return err
		}

		e.waiting = nil
		if err != nil {
			return err
		}
	}
}

func (e *TraceExporter) buildRequest(list []sdktrace.ReadOnlySpan) *collector.ExportTraceServiceRequest {
	spans := make([]*traces.Span, len(list))
	for i, s := range list {
		spans[i] = spanOf(s)
	}

	return &collector.ExportTraceServiceRequest{ResourceSpans: []*traces.ResourceSpans{{
		Resource: e.cfg.resource(),
		ScopeSpans: []*traces.ScopeSpans{
			{
				Scope: &common.InstrumentationScope{
					Name:    trace.Scope,
					Version: e.cfg.Version,
				},
				Spans: spans,
			},
		},
	}}}
}

// spanOf converts the parts of a span that nodes set. The SDK's own converter comes only with its exporters, which
// require gRPC.
func spanOf(recorded sdktrace.ReadOnlySpan) *traces.Span {
	traceID := recorded.SpanContext().TraceID()
	spanID := recorded.SpanContext().SpanID()
	parentID := recorded.Parent().SpanID()
	start := unixNanos(recorded.StartTime())
	span := &traces.Span{
		TraceId:           traceID[:],
		SpanId:            spanID[:],
		ParentSpanId:      parentID[:],
		Name:              recorded.Name(),
		Kind:              traces.Span_SPAN_KIND_INTERNAL,
		StartTimeUnixNano: start,
		EndTimeUnixNano:   max(start, unixNanos(recorded.EndTime())), // the clock may have been set back
	}
	if recorded.SpanKind() == oteltrace.SpanKindServer {
		span.Kind = traces.Span_SPAN_KIND_SERVER
	}
	if status := recorded.Status(); status.Code == codes.Error {
		span.Status = &traces.Status{Code: traces.Status_STATUS_CODE_ERROR, Message: status.Description}
	}

	var converted attributes
	for _, attribute := range recorded.Attributes() {
		switch value := attribute.Value.AsInterface().(type) {
		case string:
			converted.add(string(attribute.Key), value)
		case int64:
			converted.set(string(attribute.Key), intValue(value))
		}
	}

	span.Attributes = converted
	return span
}
