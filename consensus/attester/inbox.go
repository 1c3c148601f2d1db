package attester

import (
	"context"
	"slices"
	"sync"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
)

// inbox holds the events for the goroutine that owns the machine. Its size is bounded: it coalesces superseded events,
// and drops events when its queues are full.
type inbox struct {
	wake     chan struct{}
	incoming chan *heldExchange

	mu sync.Mutex // guards the fields below
	pendingEvents
}

// pendingEvents is the part of the inbox that [Driver.run] drains at once.
type pendingEvents struct {
	raftResults       []attest.Event // Raft results
	agreedCheckpoint  int64          // latest checkpoint of this region that a majority agrees on, or -1
	awaitedSize       int64          // the most entries for whose certificate a client waits, or 0
	mirrorEvents      []attest.Event // at most one Executed and one Diverged per region
	responded         []*ownExchange // exchanges that have their responses
	received          []attest.Event // gossip messages
	missedRaftResults bool           // Raft results were dropped or skipped, so the machine must restart
	dropped           int            // number of dropped gossip messages
}

// drain removes and returns all pending events.
func (in *inbox) drain() pendingEvents {
	in.mu.Lock()
	defer in.mu.Unlock()
	pending := in.pendingEvents
	in.pendingEvents = pendingEvents{agreedCheckpoint: -1}
	return pending
}

// update calls change on the pending events with mu held, and wakes [Driver.run].
func (in *inbox) update(change func(w *pendingEvents)) {
	in.mu.Lock()
	change(&in.pendingEvents)
	in.mu.Unlock()

	periodic.Wake(in.wake)
}

// awaitResponse passes another region's request to [Driver.run], which owns the machine, and waits for the response or
// until ctx ends.
func (in *inbox) awaitResponse(ctx context.Context, request *attest.Exchange) (*attest.Exchange, error) {
	exchange := &heldExchange{request: request, response: make(chan *attest.Exchange, 1)}
	select {
	case in.incoming <- exchange:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	select {
	case response, ok := <-exchange.response:
		if !ok {
			return nil, p2p.ErrBusy
		}
		return response, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Applied must be called with every result of this region's Raft, once the state shows it. It ignores the results of
// commands that are not about attestation.
func (d *Driver) Applied(res *fsm.Result) {
	if res.Attested == nil {
		return
	}

	ev := attest.Applied{Result: *res.Attested}
	d.inbox.update(func(w *pendingEvents) {
		// Raft must not wait for the machine. Drop the results instead; a restarted machine reads their effects from
		// the state.
		if len(w.raftResults) >= appliedMax {
			w.raftResults = nil
			w.missedRaftResults = true
		}
		w.raftResults = append(w.raftResults, ev)
	})
}

// LeaderChanged must be called when this node gains or loses leadership. It only wakes [Driver.run], which then checks
// the leadership.
func (d *Driver) LeaderChanged() { d.inbox.update(func(*pendingEvents) {}) }

// Restored must be called when a Raft snapshot has replaced this region's state. The machine has then missed the
// results of some commands, so it is restarted and reads the new state.
func (d *Driver) Restored() {
	d.inbox.update(func(w *pendingEvents) {
		w.raftResults = nil
		w.missedRaftResults = true
	})
}

// Agreed must be called with each newer checkpoint that a majority of this region's voters has computed identically, so
// that it may be signed. See voters.ComparerConfig.OnAgreed.
func (d *Driver) Agreed(number int64) {
	d.inbox.update(func(w *pendingEvents) { w.agreedCheckpoint = max(w.agreedCheckpoint, number) })
}

// Awaited must be called when a client waits for a certificate that covers size entries of this region. The checkpoint
// is then delivered without waiting for gossip.
func (d *Driver) Awaited(size int64) {
	d.inbox.update(func(w *pendingEvents) { w.awaitedSize = max(w.awaitedSize, size) })
}

// Executed must be called when the mirror has computed a new checkpoint, which this region may then cosign. The mirror
// is no longer stuck, so this supersedes a pending [Driver.Diverged] for that region.
func (d *Driver) Executed(origin string) {
	d.inbox.update(func(w *pendingEvents) {
		w.removeDiverged(origin)
		if ev := (attest.Executed{Origin: origin}); !slices.Contains(w.mirrorEvents, attest.Event(ev)) {
			w.mirrorEvents = append(w.mirrorEvents, ev)
		}
	})
}

// Diverged must be called when the mirror rejects what that region serves. This region then refuses to cosign its
// checkpoints. It ignores what only a minority of that region's nodes serves, because the others may be correct.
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

// toRefusalCode maps the reason why this node rejected another region's ledger, from package follow, to the code in the
// signed refusal to cosign that region's checkpoint.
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

// removeDiverged drops the pending Diverged event of a region, which a later event supersedes.
func (w *pendingEvents) removeDiverged(origin string) {
	w.mirrorEvents = slices.DeleteFunc(w.mirrorEvents, func(ev attest.Event) bool {
		d, ok := ev.(attest.Diverged)
		return ok && d.Origin == origin
	})
}

// Received must be called with every attestation message from gossip. It drops the message if [receivedMax] are
// already waiting.
func (d *Driver) Received(data []byte) {
	d.inbox.update(func(w *pendingEvents) {
		if len(w.received) >= receivedMax {
			w.dropped++
			return
		}
		w.received = append(w.received, attest.Received{Data: data})
	})
}
