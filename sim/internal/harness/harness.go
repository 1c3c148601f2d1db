// Package harness drives a simulated federation as its clients and operators would.
//
// A [Harness] combines a [world.World] with the auditor that checks its invariants. It signs and submits the proofs of
// agents and operators, adds regions, rotates keys and approves federation documents. It does not schedule faults or
// attacks: packages sim and sim/twins do that.
package harness

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// MirrorSwitchTime is long enough for a mirror to notice that its origin serves another ledger, and to start over.
const MirrorSwitchTime = 12 * time.Second

// Harness is a [world.World] with its auditor, and with the agents and operators that act on it. Only one goroutine
// may use it at a time.
type Harness struct {
	*world.World
	Auditor *invariant.Auditor

	agentsMu sync.Mutex                 // held while [Harness.Submit] takes a session ID or a nonce
	Agents   map[string]*fsmtest.Sender // by region
	Sessions int                        // how many they have opened; it numbers the session IDs

	operatorsMu sync.Mutex
	Operators   map[string]*fsmtest.Sender // by region
}

// Start creates a world and starts its nodes. When it returns, every region is bootstrapped and every node is ready.
func Start(ctx context.Context, cfg world.Config) (*Harness, error) {
	h, err := New(cfg)
	if err != nil {
		return nil, err
	}
	if err := h.Bootstrap(ctx); err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return h, nil
}

// New creates a world whose nodes are stopped. It is for callers whose hooks need the harness during the start.
func New(cfg world.Config) (*Harness, error) {
	created, err := world.New(cfg)
	if err != nil {
		return nil, err
	}

	return &Harness{
		World:     created,
		Auditor:   invariant.NewAuditor(created),
		Agents:    make(map[string]*fsmtest.Sender),
		Operators: make(map[string]*fsmtest.Sender),
	}, nil
}

// Bootstrap starts the nodes of a harness that [New] has created, and returns when all of them are ready.
func (h *Harness) Bootstrap(ctx context.Context) error {
	return h.Start(ctx, h.Auditor, h.grantReadReplicas)
}

// Close stops the auditor and every node.
func (h *Harness) Close() error { return errors.Join(h.Auditor.Close(), h.World.Close()) }

// SetMisbehavior makes all nodes of a region Byzantine. From now on, the auditor ignores what they hold.
func (h *Harness) SetMisbehavior(region string, misbehavior *world.Misbehavior) {
	for _, n := range h.Nodes(region) {
		n.SetMisbehavior(misbehavior)
	}
}

// CloneTwin is [world.World.CloneTwin], and also tells the auditor about the ledgers from which the copy may fork.
func (h *Harness) CloneTwin(from *world.Twin) (*world.Twin, error) {
	copied, err := h.World.CloneTwin(from)
	h.Auditor.RecordRoots(from.Voters)
	return copied, err
}
