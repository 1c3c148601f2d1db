package callindex

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/storage/internal/sqlindex"
)

const (
	cursorChecked = "checked" // time of the last check, in Unix seconds
	checkPeriod   = 7 * 24 * time.Hour
	checkPoll     = time.Hour   // a timer does not count the time for which a workstation sleeps
	checkDelay    = time.Minute // after the start, so that the ledger is open
)

// Maintain calls [Index.Convert], logs each rebuild, and calls [Index.Check] once a week and after a migration, until
// the context ends. The ledger may be nil.
func (x *Index) Maintain(ctx context.Context, ledger fsm.ViewOpener, log *slog.Logger) {
	for poll := time.After(checkDelay); ; {
		if err := x.Convert(ctx); err != nil && ctx.Err() == nil {
			log.Warn("failed to convert the call index; searches are slow until a later attempt succeeds", "error", err)
		}

		select {
		case cause := <-x.rebuilt:
			log.Warn("rebuilding the call index; unless the region was restored, check the disk", "cause", cause)
		case <-poll:
			poll = time.After(checkPoll)
			if err := x.checkIfDue(ctx, ledger); err != nil && ctx.Err() == nil {
				log.Warn("the weekly check of the call index failed", "error", err)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (x *Index) checkIfDue(ctx context.Context, ledger fsm.ViewOpener) error {
	now := time.Now()
	markChecked := func(w *Writer) error { return w.SetCursor(cursorChecked, fmt.Sprint(now.Unix())) }

	isDue := false
	err := x.Write(ctx, func(w *Writer) error {
		if isNew := w.Cursor(cursorChecked) == ""; isNew {
			return markChecked(w)
		}
		isDue = now.Sub(time.Unix(w.cursorIndex(cursorChecked), 0)).Abs() >= checkPeriod
		return nil
	})
	if err != nil || !isDue {
		return err
	}

	// After damage, this write begins the rebuild.
	if err = x.Check(ctx, ledger); err == nil || errors.Is(err, ErrDamaged) {
		return errors.Join(err, x.Write(ctx, markChecked))
	}
	return err
}

// Check reads the whole index, and compares its calls with those of the ledger, which may be nil. If it finds damage,
// it returns [ErrDamaged].
func (x *Index) Check(ctx context.Context, ledger fsm.ViewOpener) error {
	if err := x.recreateIfDeleted(ctx); err != nil {
		return err
	}

	// This takes minutes in a large file, so it does not use a connection of the searches.
	build := x.builds.Load()
	x.checking.Store(true)
	err := sqlindex.CheckIntegrity(ctx, x.path, busyTimeout)
	x.checking.Store(false)
	if err != nil && build == x.builds.Load() {
		return x.noteDamage(err)
	}

	for next, more := int64(0), ledger != nil; more; {
		err := x.Write(ctx, func(w *Writer) (err error) {
			next, more, err = w.compareBatch(ledger, next)
			return errors.Join(err, ctx.Err())
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// compareBatch compares some indexed entries with their rows, beginning at from. It returns the entry after them, and
// whether more follow.
func (w *Writer) compareBatch(ledger fsm.ViewOpener, from int64) (next int64, more bool, err error) {
	var indexed int64
	_, _ = fmt.Sscan(w.Cursor(cursorLedger), &indexed) // 0 if the ledger was never read
	if indexed == 0 {
		return 0, false, w.err
	}

	view, err := ledger.View()
	if err != nil {
		return 0, false, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()

	first, firstErr := view.Ledger().First()
	size, sizeErr := view.Ledger().Size()
	if err := errors.Join(firstErr, sizeErr); err != nil {
		return 0, false, err
	}

	end := min(indexed, size)
	from = max(from, first, w.cursorIndex(cursorFirst))
	next = min(from+callsAtATime, end)
	for index := from; index < next; index++ {
		recorded, err := view.Entry(index)
		if err != nil {
			return 0, false, err
		}
		if !w.hasCallOf(recorded) && w.err == nil {
			return 0, false, fmt.Errorf("%w at entry %d", errOtherLedger, index)
		}
	}
	return next, next < end, w.err
}

// hasCallOf reports whether the index has the call in an entry, if there is one. It compares only what the entry itself
// says, because another release may describe a call differently.
func (w *Writer) hasCallOf(recorded *entry.Entry) bool {
	call := calls.Of(recorded)
	if call == nil {
		return true
	}

	row := w.findProof(recorded.Index, call.Digest)
	if row == nil || row.Verdict != call.Verdict || row.Session != call.Session {
		return false
	}

	// A call of the machine's log keeps the log's description.
	return row.Record != "" || (row.AgentID == call.AgentID && row.Tool == call.Tool && row.At == call.At)
}
