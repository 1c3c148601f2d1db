package sim

import (
	"context"
	"time"

	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/world"
)

// testbed is a [harness.Harness] with the state of the faults that act on it. Only one goroutine may use it at a time.
type testbed struct {
	*harness.Harness

	faultsBegun int64
	successions map[string]*succession // by region; complete ones stay
	aging       []*agingLedger         // days pass while there are any
	nextDay     time.Time
}

// startTestbed starts a world without faults. When it returns, every region is bootstrapped and every node is ready.
func startTestbed(ctx context.Context, cfg world.Config) (*testbed, error) {
	started, err := harness.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &testbed{Harness: started, successions: make(map[string]*succession)}, nil
}
