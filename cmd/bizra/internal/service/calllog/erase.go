package calllog

import (
	"cmp"
	"context"
	"fmt"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

const (
	cursorApplied  = "erasures applied" // the [store.Erasures.Applied] that the index has followed
	cursorErasures = "erasures"         // see [erasure.ReadBatch]
)

// FollowErasures applies the region's erasures to the log and the index of this machine, and waits for that.
func (l *Log) FollowErasures(ctx context.Context) error {
	if err := erasure.Complete(ctx, l.Home); err != nil {
		return err
	}

	_, err := l.runQuery(ctx, &Query{Kind: kindErase})
	return err
}

// EraseInIndex applies the erasures that the log has followed to the index. It costs little if there are no new ones.
func EraseInIndex(ctx context.Context, index *callindex.Index, home *homedir.Home) error {
	var applied, followed, cursor string
	err1 := home.Store.View(func(tx *store.Tx) {
		if count := tx.Erasures().Applied; count > 0 {
			applied = fmt.Sprint(tx.StoreID(), " ", count)
		}
	})
	if applied == "" {
		return err1
	}

	err := index.Write(ctx, func(w *callindex.Writer) error {
		followed, cursor = w.Cursor(cursorApplied), w.Cursor(cursorErasures)
		return nil
	})
	if err != nil || followed == applied {
		return err
	}

	err = UpdateIndex(ctx, index, home)
	if err == nil {
		cursor, err = eraseOlderCalls(ctx, index, home, cursor)
	}
	if err := cmp.Or(err, index.RemoveTraces(ctx)); err != nil {
		return err
	}
	return index.Write(ctx, func(w *callindex.Writer) error {
		return cmp.Or(w.SetCursor(cursorApplied, applied), w.SetCursor(cursorErasures, cursor))
	})
}

// eraseOlderCalls applies the orders after a cursor to the index itself, which has calls that the log no longer has.
func eraseOlderCalls(ctx context.Context, index *callindex.Index, home *homedir.Home, after string) (string, error) {
	region := home.Outbox().Connect()
	defer region.Close()

	batch, err := erasure.ReadBatch(ctx, home, region, after)
	if err != nil || batch.IsEmpty() {
		return after, err
	}

	return batch.Next(), index.EraseLogged(ctx, wire.ArgumentsErased, func(row *callindex.Row) (bool, error) {
		call := &erasure.Call{At: row.At, Agent: row.Agent, Conversation: row.Conversation, Session: row.Conversation}
		if row.Entry != nil {
			call.Proofs = []store.Proof{{Digest: row.Digest, Session: row.Session, Index: row.Entry}}
		}
		return batch.Covers(ctx, call)
	})
}

// Expire removes the texts of the calls beyond a retention period from a home's log and its index. It does nothing if
// the first day to keep is still last, and returns that day.
func Expire(ctx context.Context, index *callindex.Index, home *homedir.Home, days int, last string) (string, error) {
	if err := UpdateIndex(ctx, index, home); err != nil {
		return last, err
	}

	oldest, err := index.OldestKeptDay(ctx, days)
	firstKept := erasure.FirstDayToKeep(store.DayOf(store.FormatTime(oldest)), days)
	if err != nil || firstKept == last {
		return last, err
	}

	isExpired := func(row *callindex.Row) (bool, error) { return row.At < firstKept && row.Entry != nil, nil }
	err = cmp.Or(
		erasure.Expire(ctx, home, firstKept),
		UpdateIndex(ctx, index, home),
		index.EraseLogged(ctx, wire.ArgumentsExpired, isExpired),
		index.RemoveTraces(ctx),
	)
	if err != nil {
		return last, err
	}
	return firstKept, nil
}

// stateOf returns the [wire.Call.ArgumentsState] of an erased line.
func stateOf(mark *store.Erased) string {
	if mark.Expired {
		return wire.ArgumentsExpired
	}
	return wire.ArgumentsErased
}
