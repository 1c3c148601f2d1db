package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// Without this method, the rate would silently leave out the index.
var _ indexer = (*federation)(nil)

// lagging is a system that needs 1 s for a request, then 2 s for its index, and then 4 s for its other servers.
type lagging struct{}

func (lagging) pids() []int { return nil }
func (lagging) close()      {}

func (lagging) ask(context.Context, load, int) (ask, error) {
	return func(ctx context.Context, _, _ int) error { return periodic.Sleep(ctx, time.Second) }, nil
}

func (lagging) awaitFinal(context.Context, int) (time.Time, error) { return time.Now(), nil }

func (lagging) awaitIndex(ctx context.Context) error { return periodic.Sleep(ctx, 2*time.Second) }
func (lagging) settle(ctx context.Context) error     { return periodic.Sleep(ctx, 4*time.Second) }

func TestTimed_CountsIndexLagInRate(t *testing.T) {
	for _, kind := range []setup{setupDefaults, setupFinality1} {
		synctest.Test(t, func(t *testing.T) {
			got, err := timed(t.Context(), lagging{}, load{Setup: kind, Clients: 6, PerRequest: 1, Requests: 6}, 1)
			got.ClientMicros = 0 // real CPU time

			want := measured{Seconds: 3, Rate: 2, P50: 1000, P99: 1000, IndexLag: 2, Behind: 4}
			if err != nil || got != want {
				t.Errorf("%s: measured %+v, %v; want %+v", kind, got, err, want)
			}
		})
	}
}
