package otlp

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/test/kit/metricstest"
)

// TestTraceExporter_RetriesIfBusyAndDropsIfRejected: a busy receiver gets the spans later. Spans that it refuses must
// not block others. test/e2e/services has a real receiver.
func TestTraceExporter_RetriesIfBusyAndDropsIfRejected(t *testing.T) {
	status := http.StatusServiceUnavailable
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != tracesPath || r.Header.Get("X-Team") != "a" {
			t.Errorf("%s with %v", r.URL, r.Header)
		}
		w.Header().Set("Retry-After", "7")
		w.WriteHeader(status)
	}))
	defer server.Close()

	record := trace.NewRecorder()
	e, err := NewTraceExporter(record, Config{
		Receiver: Receiver{URL: server.URL, Headers: "X-Team=a"},
		Log:      slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}

	step := func() {
		s := record.Begin(trace.Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"), "commit")
		s.SetAttributes(attribute.Int("bizra.proofs", 3))
		trace.End(s, errors.New("why"))
	}

	step()
	busy, ok := errors.AsType[*busyError](e.sendAll(t.Context()))
	if !ok || busy.retryAfter != 7*time.Second || metricstest.Count(t, e.sent) != 0 {
		t.Errorf("a busy receiver: %v, %v steps were sent", busy, metricstest.Count(t, e.sent))
	}

	step()
	status = http.StatusOK
	if err := e.sendAll(t.Context()); err != nil || metricstest.Count(t, e.sent) != 2 {
		t.Errorf("later: %v, %v steps were sent, want 2", err, metricstest.Count(t, e.sent))
	}

	step()
	status = http.StatusBadRequest
	if err := e.sendAll(t.Context()); !errors.Is(err, errRefused) || record.Dropped.Load() != 1 {
		t.Errorf("a refusal: %v, %v steps were dropped, want 1", err, record.Dropped.Load())
	}
	if _, err := NewTraceExporter(record, Config{Receiver: Receiver{URL: "collector:4318"}}); err == nil {
		t.Error("an address without http:// is accepted")
	}
}

// handlerTransport serves requests without a connection, so that virtual time can pass.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

// TestTraceExporter_HonorsRetryAfterDuringOutage: the exporter waits as long as the receiver asks, warns once, and then
// sends the span that waited.
func TestTraceExporter_HonorsRetryAfterDuringOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		record := trace.NewRecorder()
		e, err := NewTraceExporter(record, Config{
			Receiver: Receiver{URL: "http://collector"},
			Log:      slog.New(slog.NewTextHandler(&log, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}

		var asked []time.Duration
		began := time.Now()
		e.to.client.Transport = handlerTransport(func(w http.ResponseWriter, _ *http.Request) {
			if asked = append(asked, time.Since(began)); len(asked) < 3 {
				w.Header().Set("Retry-After", "20")
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})

		record.Step(trace.Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"), "commit", began, began)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		e.Run(ctx)
		if want := []time.Duration{interval, interval + 20*time.Second, interval + 40*time.Second}; !slices.Equal(asked, want) || metricstest.Count(t, e.sent) != 1 {
			t.Errorf("requests after %v, want %v; %v spans were sent, want 1", asked, want, metricstest.Count(t, e.sent))
		}
		if strings.Count(log.String(), "failed to export spans") != 1 {
			t.Errorf("want one warning:\n%s", &log)
		}
	})
}
