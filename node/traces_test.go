package node

import (
	"context"
	"testing"

	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/pci"
)

// TestTraceWaitsForTheLastEntry: the trace of a request continues until its last entry is sealed and certified.
func TestTraceWaitsForTheLastEntry(t *testing.T) {
	entry := func(index int64) submit.Result {
		return submit.Result{Receipt: fsm.Receipt{HasEntry: true, Index: index}}
	}
	parent := trace.Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	traced := oteltrace.ContextWithSpanContext(t.Context(), parent)
	for name, c := range map[string]struct {
		outcomes  []submit.Result
		certified int64
		steps     int
	}{
		"no entry":                  {[]submit.Result{{Reject: &pci.Reject{}}, {Receipt: fsm.Receipt{}}}, 9, 0},
		"one of two is attested":    {[]submit.Result{entry(4), entry(5)}, 5, 0},
		"both of them are attested": {[]submit.Result{entry(4), entry(5)}, 6, 2},
	} {
		spans := trace.NewRecorder()
		s := &httpServer{tracker: trace.NewTracker(spans)}
		s.trackTrace(traced, c.outcomes)
		ended, cancel := context.WithCancel(t.Context())
		cancel() // Run checks before it waits
		size := func() int64 { return c.certified }
		s.tracker.Run(ended, func() <-chan struct{} { return nil }, size, size)
		if steps := len(spans.Take(10)); steps != c.steps {
			t.Errorf("%s: %d steps were recorded, want %d", name, steps, c.steps)
		}
	}

	new(httpServer).trackTrace(traced, []submit.Result{entry(1)}) // a node without a receiver of traces
}
