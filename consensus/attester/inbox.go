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
	wake     chan struct{}
	incoming chan *incomingExchange

	mu sync.Mutex // guards the fields below
	pendingEvents
}

// pendingEvents is the part of the inbox that the owner takes at once.
type pendingEvents struct {
	applied        []attest.Event // results of Raft
	agreed         int64          // latest seal of this region that a majority agrees on, or -1
	mirrorEvents   []attest.Event // at most one Executed and one Diverged per region
	responses      []attest.Event // responses to this node's exchanges
	endedExchanges []string       // regions with which an exchange has ended
	received       []attest.Event // gossip messages
	missedResults  bool           // results of Raft were dropped
	dropped        int            // number of dropped gossip messages
}

type incomingExchange struct {
	region   string
	request  *attest.Exchange
	response chan *attest.Exchange
}

func (in *inbox) drain() pendingEvents {
	in.mu.Lock()
	defer in.mu.Unlock()
	pending := in.pendingEvents
	in.pendingEvents = pendingEvents{agreed: -1}
	return pending
}

func (in *inbox) update(change func(w *pendingEvents)) {
	in.mu.Lock()
	change(&in.pendingEvents)
	in.mu.Unlock()

	periodic.Wake(in.wake)
}

func (in *inbox) awaitResponse(ctx context.Context, exchange *incomingExchange) (*attest.Exchange, error) {
	select {
	case in.incoming <- exchange:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	select {
	case response := <-exchange.response:
		return response, nil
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
	d.inbox.update(func(w *pendingEvents) {
		if len(w.applied) >= appliedMax {
			w.applied = nil
			w.missedResults = true
		}
		w.applied = append(w.applied, ev)
	})
}

// LeaderChanged must be called when this node gains or loses leadership.
func (d *Driver) LeaderChanged() { d.inbox.update(func(*pendingEvents) {}) }

// Restored must be called when a snapshot has replaced this region's state.
func (d *Driver) Restored() {
	d.inbox.update(func(w *pendingEvents) {
		w.applied = nil
		w.missedResults = true
	})
}

// Agreed must be called with each newer seal of this region that a majority of the voters agrees on, see
// voters.SealsConfig.OnAgreed.
func (d *Driver) Agreed(number int64) {
	d.inbox.update(func(w *pendingEvents) { w.agreed = max(w.agreed, number) })
}

// Executed must be called when the mirror of a region's ledger has a new seal.
func (d *Driver) Executed(origin string) {
	d.inbox.update(func(w *pendingEvents) {
		w.removeDiverged(origin)
		if ev := (attest.Executed{Origin: origin}); !slices.Contains(w.mirrorEvents, attest.Event(ev)) {
			w.mirrorEvents = append(w.mirrorEvents, ev)
		}
	})
}

// Diverged must be called when the mirror of a region's ledger refuses what the region serves. It ignores what only a
// minority of that region's nodes serves.
func (d *Driver) Diverged(r *follow.Refusal) {
	if !r.HasMajority() {
		return
	}
	ev := attest.Diverged{Origin: r.Origin, Code: toRefusalCode(r.Code), Detail: r.Detail}
	d.inbox.update(func(w *pendingEvents) {
		w.removeDiverged(ev.Origin)
		w.mirrorEvents = append(w.mirrorEvents, ev)
	})
}

// toRefusalCode returns the reason for a signed refusal.
func toRefusalCode(code string) string {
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

func (w *pendingEvents) removeDiverged(origin string) {
	w.mirrorEvents = slices.DeleteFunc(w.mirrorEvents, func(ev attest.Event) bool {
		d, ok := ev.(attest.Diverged)
		return ok && d.Origin == origin
	})
}

// Received must be called with every attestation message from gossip or from the direct path.
func (d *Driver) Received(data []byte) {
	d.inbox.update(func(w *pendingEvents) {
		if len(w.received) >= receivedMax {
			w.dropped++
			return
		}
		w.received = append(w.received, attest.Received{Data: data})
	})
}
