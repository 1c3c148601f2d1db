package submit

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/internal/trace"
)

// TestTrace_KeepsSpansOfBatchedSubmissionsApart checks that each step belongs to its own trace, although submissions
// share calls and log entries. Half of them are traced.
func TestTrace_KeepsSpansOfBatchedSubmissionsApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const submissions = 64
		var recorders []*trace.Recorder
		c := newTestCluster(t, 3, 0, func(cfg *Config) {
			cfg.Traces = trace.NewRecorder()
			recorders = append(recorders, cfg.Traces)
		})
		c.setLeader(0)
		parents := map[[16]byte]oteltrace.SpanContext{}
		var all sync.WaitGroup
		for i := range submissions {
			ctx, raw := t.Context(), c.newProofs(1+i%3)
			if i%2 == 0 {
				parent := trace.Parse(fmt.Sprintf("00-%032x-%016x-01", i+1, i+1))
				parents[parent.TraceID()] = parent
				ctx = oteltrace.ContextWithSpanContext(ctx, parent)
			}

			if i%5 == 0 {
				raw[0] = withBadSignature(raw[0]) // a submission's trace belongs to its first proof, which now gets no entry
			}
			all.Go(func() {
				if _, err := c.queues[1].Submit(ctx, raw); err != nil {
					t.Error(err)
				}
			})
		}

		all.Wait()
		forwards := map[[16]byte]oteltrace.SpanID{}
		for _, s := range recorders[1].Take(1000) {
			id := s.SpanContext().TraceID()
			parent, traced := parents[id]
			if s.Name() != "forward" || !traced || s.Parent().SpanID() != parent.SpanID() || forwards[id].IsValid() {
				t.Errorf("the node that was asked records %+v", s)
			}
			forwards[id] = s.SpanContext().SpanID()
		}

		if len(forwards) != submissions/2 {
			t.Errorf("%d traces were forwarded, want %d", len(forwards), submissions/2)
		}

		steps := map[[16]byte]string{}
		for _, s := range recorders[0].Take(1000) {
			id := s.SpanContext().TraceID()
			if s.Parent().SpanID() != forwards[id] || s.EndTime().Before(s.StartTime()) {
				t.Errorf("the leader records %+v", s)
			}
			steps[id] += s.Name() + ", "
		}

		for id, parent := range parents {
			want := "verify, wait for a log entry, commit, apply, "
			if (parent.SpanID()[7]-1)%5 == 0 {
				want = ""
			}
			if steps[id] != want {
				t.Errorf("the steps of %v are %q, want %q", parent, steps[id], want)
			}
		}
	})
}
