package attester

import (
	"context"
	"slices"
	"sync"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/certificate"
)

// inbox contains the events for the goroutine that owns the machine. Its size is limited: it keeps the latest event of
// a kind, and its queues drop events.
type inbox struct {
	wake      chan struct{}
	questions chan *question

	mu sync.Mutex // guards the fields below
	waiting
}

// waiting is the part of the inbox that the owner takes at once.
type waiting struct {
	applied  []attest.Event // results of Raft
	agreed   int64          // latest seal of this region that a majority agrees on, or -1
	mirrors  []attest.Event // at most one Executed and one Diverged per region
	answers  []attest.Event // responses to this node's exchanges
	ended    []string       // regions with which an exchange has ended
	received []attest.Event // gossip messages
	lost     bool           // results of Raft were dropped
	dropped  int            // number of dropped gossip messages
}

type question struct {
	region   string
	request  *attest.Exchange
	answered chan *attest.Exchange
}

func (in *inbox) take() waiting {
	in.mu.Lock()
	defer in.mu.Unlock()
	got := in.waiting
	in.waiting = waiting{agreed: -1}
	return got
}

func (in *inbox) put(change func(w *waiting)) {
	in.mu.Lock()
	change(&in.waiting)
	in.mu.Unlock()

	periodic.Wake(in.wake)
}

func (in *inbox) ask(ctx context.Context, q *question) (*attest.Exchange, error) {
	select {
	case in.questions <- q:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	select {
	case x := <-q.answered:
		return x, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Applied must be called with every result of this region's Raft once it can be read. Results of other commands are
// ignored.
func (d *Driver) Applied(res *fsm.Result) {
	if res.Attested == nil {
		return
	}

	ev := attest.Applied{Result: *res.Attested}
	d.inbox.put(func(w *waiting) {
		if len(w.applied) >= appliedMax {
			w.applied = nil
			w.lost = true
		}
		w.applied = append(w.applied, ev)
	})
}

// LeaderChanged must be called when this node gains or loses leadership.
func (d *Driver) LeaderChanged() { d.inbox.put(func(*waiting) {}) }

// Restored must be called when a snapshot has replaced this region's state.
func (d *Driver) Restored() {
	d.inbox.put(func(w *waiting) {
		w.applied = nil
		w.lost = true
	})
}

// Agreed must be called with each newer seal of this region that a majority of the voters agrees on, see
// voters.SealsConfig.OnAgreed.
func (d *Driver) Agreed(number int64) {
	d.inbox.put(func(w *waiting) { w.agreed = max(w.agreed, number) })
}

// Executed must be called when the mirror of a region's ledger has a new seal.
func (d *Driver) Executed(origin string) {
	d.inbox.put(func(w *waiting) {
		w.forgetDiverged(origin)
		if ev := (attest.Executed{Origin: origin}); !slices.Contains(w.mirrors, attest.Event(ev)) {
			w.mirrors = append(w.mirrors, ev)
		}
	})
}

// Diverged must be called when the mirror of a region's ledger refuses what the region serves. It ignores what only a
// minority of that region's nodes serves.
func (d *Driver) Diverged(r *follow.Refusal) {
	if !r.HasMajority() {
		return
	}
	ev := attest.Diverged{Origin: r.Origin, Code: refusalReason(r.Code), Detail: r.Detail}
	d.inbox.put(func(w *waiting) {
		w.forgetDiverged(ev.Origin)
		w.mirrors = append(w.mirrors, ev)
	})
}

// refusalReason returns the reason for a signed refusal.
func refusalReason(code string) string {
	switch code {
	case follow.RefusedTime:
		return certificate.RefusedTime
	case follow.RefusedUnproven:
		return certificate.RefusedUnproven
	case follow.RefusedSignature, follow.RefusedForm:
		return certificate.RefusedEntry
	default:
		return certificate.RefusedDiverged
	}
}

func (w *waiting) forgetDiverged(origin string) {
	w.mirrors = slices.DeleteFunc(w.mirrors, func(ev attest.Event) bool {
		d, ok := ev.(attest.Diverged)
		return ok && d.Origin == origin
	})
}

// Received must be called with every attestation message from gossip or from the direct path.
func (d *Driver) Received(data []byte) {
	d.inbox.put(func(w *waiting) {
		if len(w.received) >= receivedMax {
			w.dropped++
			return
		}
		w.received = append(w.received, attest.Received{Data: data})
	})
}
