package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// testbed is a running [world.World] with its auditor, and with the state of the agents, operators and faults that
// act on it. Only one goroutine may use it at a time.
type testbed struct {
	*world.World
	Auditor *invariant.Auditor

	agents map[string]*fsmtest.Sender // by region
	proofs int                        // sessions that they have opened

	operatorsMu sync.Mutex
	operators   map[string]*fsmtest.Sender // by region

	faultsBegun int64
	successions map[string]*succession // by region; complete ones stay
	aging       []*aging               // days pass while there are any
	nextDay     time.Time
}

// startTestbed creates a world and starts its nodes. When it returns, every region is bootstrapped and every node is
// ready.
func startTestbed(ctx context.Context, cfg world.Config) (*testbed, error) {
	w, err := newTestbed(cfg)
	if err != nil {
		return nil, err
	}
	if err := w.start(ctx); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// newTestbed creates a world whose nodes are stopped. It is for callers whose hooks need the testbed during the start.
func newTestbed(cfg world.Config) (*testbed, error) {
	created, err := world.New(cfg)
	if err != nil {
		return nil, err
	}

	return &testbed{
		World:       created,
		Auditor:     invariant.NewAuditor(created),
		agents:      make(map[string]*fsmtest.Sender),
		operators:   make(map[string]*fsmtest.Sender),
		successions: make(map[string]*succession),
	}, nil
}

func (w *testbed) start(ctx context.Context) error {
	return w.Start(ctx, w.Auditor, w.grantReadReplicas)
}

// Close stops the auditor and every node.
func (w *testbed) Close() error { return errors.Join(w.Auditor.Close(), w.World.Close()) }
