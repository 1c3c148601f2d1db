package outbox

import (
	"cmp"
	"context"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	deliveryTimeout = 3 * time.Second
	deliveryPoll    = 20 * time.Millisecond
)

// DeliverRequest waits a few seconds for the region to receive a call's approval request; see [store.Item.Request]. It
// returns the request's note, in which Queued is still set if the item has not been submitted.
func (o *Outbox) DeliverRequest(ctx context.Context, call string) (note store.RequestNote) {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()

	for {
		// Both errors can be ignored. `bizra status` shows items that could not be submitted, and the call's next
		// attempt reports a store that cannot be read.
		_ = o.submitWithin(ctx, deliveryTimeout)
		_ = o.store.View(func(tx *store.Tx) { note = tx.RequestNote(call) })
		if !note.Queued || periodic.Sleep(ctx, deliveryPoll) != nil {
			return note
		}
	}
}

// updateRequestNote stores the region's decision about the approval request in a finished item.
func updateRequestNote(tx *store.Tx, item *store.Item) {
	note := tx.RequestNote(item.Request)
	if note.Record != item.Record { // the note belongs to a later attempt of the call
		return
	}

	note.Queued = false
	if proof := item.Proofs[0]; proof.Verdict == outcome.Held {
		note.Entry = proof.Request
	} else {
		note.Refusal = cmp.Or(proof.Message, "the record was rejected: see `bizra status`")
	}
	tx.PutRequestNote(item.Request, note)
}
