package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/format"
)

// Enable makes a home's outbox call [Follow]: in a service each minute, and before it submits a late call.
func Enable(home *homedir.Home) {
	home.Outbox().FollowErasuresWith(func(ctx context.Context) error {
		current, err := home.Current()
		if err != nil {
			return err
		}
		return Follow(ctx, current)
	})
}

// Follow applies the region's new orders to a home's store and files. A container also follows the region's retention
// period. The call index is left to its owner. Applying an order twice does no harm.
func Follow(ctx context.Context, home *homedir.Home) error {
	var progress store.Erasures
	var oldest *store.LogLine
	err := home.Store.View(func(tx *store.Tx) { progress, oldest = tx.Erasures(), tx.OldestLine() })
	if err != nil || oldest == nil || home.IsLocal() {
		return err
	}

	region := home.Outbox().Connect()
	defer region.Close()

	batch, err := ReadBatch(ctx, home, region, cmp.Or(progress.Cursor, firstCursor(home, &progress, oldest)))
	if outbox.IsOutage(err) || ctx.Err() != nil {
		return cmp.Or(err, ctx.Err())
	}

	// A hook has little time, but the next one would have no more.
	ctx = context.WithoutCancel(ctx)
	next := progress.Cursor
	if err == nil {
		next, err = batch.apply(ctx, next)
	}
	if err == nil && home.IsStandalone() && batch.keepDays > 0 {
		err = expireByLog(ctx, home, batch.keepDays)
	}
	err = cmp.Or(err, home.Store.Compact(ctx))

	failure := ""
	if err != nil {
		failure = format.Truncate(err.Error(), store.ErrorMax)
	}
	if next == progress.Cursor && failure == progress.Failure {
		return err
	}
	return errors.Join(err, change(ctx, home, func(p *store.Erasures) { p.Cursor, p.Failure = next, failure }))
}

// firstCursor spares a new container the orders from before its first entry.
func firstCursor(home *homedir.Home, progress *store.Erasures, oldest *store.LogLine) string {
	if !home.IsStandalone() || progress.MovedAt != "" {
		return ""
	}

	for call, err := range home.Store.RecordsAmong(map[string]bool{oldest.ID: true}) {
		if err == nil && call.ID == oldest.ID && len(call.Proofs) > 0 && call.Proofs[0].Index != nil {
			return fmt.Sprint("0 ", *call.Proofs[0].Index)
		}
	}
	return ""
}

func change(ctx context.Context, home *homedir.Home, change func(*store.Erasures)) error {
	return home.Store.Update(ctx, func(tx *store.Tx) error {
		tx.ChangeErasures(change)
		return nil
	})
}

// apply erases the calls that the batch covers, and returns the cursor at which to continue.
func (b *Batch) apply(ctx context.Context, after string) (string, error) {
	if b.IsEmpty() {
		return b.Next(), nil
	}

	// The region may have a record whose receipt is not in the log yet. The orders are then applied again.
	next := b.Next()
	queued := map[string]string{}
	err := b.home.Store.View(func(tx *store.Tx) {
		for item := range tx.Items() {
			queued[item.Record] = item.Session
			if item.At < b.orders.latest && !item.Erased && item.Record != "" {
				next = after
			}
		}
	})
	if err != nil {
		return after, err
	}

	err = eraseCalls(ctx, b.home, store.Erased{}, func(line *store.LogLine) (bool, error) {
		return b.Covers(ctx, &Call{
			At: line.At, Agent: line.Agent, Conversation: line.Conversation, Session: line.Session,
			Proofs: line.Proofs, QueuedIn: queued[line.ID],
		})
	})
	if err != nil {
		return after, err
	}
	return next, change(ctx, b.home, func(p *store.Erasures) { p.Applied++ })
}

// eraseCalls removes the texts of the calls in the log that isSelected selects.
func eraseCalls(
	ctx context.Context, home *homedir.Home, mark store.Erased, isSelected func(*store.LogLine) (bool, error),
) error {
	calls, live := map[string]*store.LogLine{}, map[string]bool{}
	for line, err := range home.Store.Records() {
		selected := false
		if err == nil && (line.Erased == nil || (line.Erased.Expired && !mark.Expired)) {
			selected, err = isSelected(line)
		}

		switch {
		case err != nil:
			return err
		case selected:
			calls[line.ID] = line
		default:
			live[line.Conversation], live[line.Session] = true, true
		}
	}
	if len(calls) == 0 {
		return nil
	}
	delete(live, "")

	// Only the lines lead to the files.
	if err := removeFiles(home, calls, mark.Expired); err != nil {
		return err
	}
	return record.New(home).Erase(ctx, calls, live, mark)
}

// removeFiles deletes the copies of approval requests, the excerpts and the rejected records of some calls. After an
// expiry, a request may still be pending, and its copy ends with it.
func removeFiles(home *homedir.Home, calls map[string]*store.LogLine, isExpiry bool) (err error) {
	requests := approval.NewManager(home)
	ids := map[string]bool{}
	for _, call := range calls {
		ids[call.ID] = true
		if call.PendingID != "" && !isExpiry {
			ids[call.PendingID] = true
			err = errors.Join(err, requests.DeleteCopyByID(call.PendingID))
		}
	}
	return errors.Join(err, injection.ExcerptsOf(home).Forget(ids), home.Outbox().DeleteRejected(ids))
}

// CheckOrder fails unless the home's region lists an order, and the home can verify it. digest is that of its proof.
func CheckOrder(ctx context.Context, home *homedir.Home, index int64, digest string) error {
	region := home.Outbox().Connect()
	defer region.Close()

	batch, err := ReadBatch(ctx, home, region, fmt.Sprint("0 ", index))
	if err == nil && !batch.orders.proofs[digest] {
		return errors.New("its region does not list the order: check that it uses this region, and upgrade the voters")
	}
	return err
}

const flushTimeout = 30 * time.Second

// Complete is [Follow] for somebody who waits. It also submits the erased records, whose envelopes may have texts.
func Complete(ctx context.Context, home *homedir.Home) error {
	if err := Follow(ctx, home); err != nil {
		return err
	}

	hasErasedItems := false
	err := home.Store.View(func(tx *store.Tx) {
		for item := range tx.Items() {
			hasErasedItems = hasErasedItems || item.Erased
		}
	})
	if err == nil && hasErasedItems {
		ctx, cancel := context.WithTimeout(ctx, flushTimeout)
		defer cancel()
		_, err = home.Outbox().Flush(ctx)
	}
	return cmp.Or(err, home.Store.Scrub(ctx))
}
