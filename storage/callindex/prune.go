package callindex

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"
)

// Pruning deletes rows in short transactions, so that new calls do not wait. It never rebuilds the index, because a
// workstation has its older commands nowhere else.

const (
	cursorFirst = "first" // see [Index.First]
	cursorSwept = "swept" // progress has no runs that end before this entry

	callsAtATime = 500  // that one transaction deletes
	rowsAtATime  = 5000 // that one transaction of a sweep reads

	// A sweep reads whole tables. It therefore waits until it can delete at least one of this many rows.
	sweepShare = 32
)

// firstEntry and sweptEntry are SQL for the positions of these cursors.
const (
	firstEntry = positionOf + `'` + cursorFirst + `')`
	sweptEntry = positionOf + `'` + cursorSwept + `')`
	positionOf = `(SELECT coalesce(max(CAST(value AS INTEGER)), 0) FROM places WHERE name = `
)

// First returns the entry from which on the index is complete. It is 0 unless the ledger was pruned.
func (x *Index) First(ctx context.Context) (int64, error) {
	return x.queryNumber(ctx, `SELECT `+firstEntry)
}

// NeededFrom returns the first entry that the ledger must keep for the receiver of [Index.TrackUnsent], so that a
// rebuilt index would have every unsent call. Without a receiver, it returns [math.MaxInt64].
func (x *Index) NeededFrom(ctx context.Context) (int64, error) {
	if !x.unsent.Load() {
		return math.MaxInt64, nil
	}
	if err := x.recreateIfDeleted(ctx); err != nil {
		return 0, err
	}

	return x.queryNumber(ctx, `SELECT min(?1, coalesce((SELECT entry FROM unsent u CROSS JOIN calls USING (number)
		WHERE entry IS NOT NULL ORDER BY u.number LIMIT 1), ?1))`, x.entries.Load())
}

// PruneBefore deletes what the index has about the entries before first, and the calls of the machine's log from their
// time. The file shrinks. Calls that wait for a receiver stay. After an error, the next call does the rest.
func (x *Index) PruneBefore(ctx context.Context, first int64) error {
	if first <= 0 {
		return nil
	}

	var swept, slot int64
	err := x.Write(ctx, func(w *Writer) error {
		swept = w.cursorIndex(cursorSwept)

		// The lowest time counts, so that a clock that was ahead for a while deletes nothing early.
		w.queryValue(&slot, `SELECT slot FROM gates WHERE newest >= ? ORDER BY slot LIMIT 1`, first)
		return w.advanceCursor(cursorFirst, first)
	})
	if err != nil {
		return err
	}

	if err := x.deleteCalls(ctx, `entry < ? AND record IS NULL`, first); err != nil {
		return err
	}
	if err := x.pruneSlots(ctx, slot, first); err != nil {
		return err
	}

	worthASweep := first > swept && (first-swept)*sweepShare >= x.entries.Load()-swept
	if worthASweep {
		if err := x.sweep(ctx, first); err != nil {
			return err
		}
	}
	return x.Shrink(ctx)
}

// KeepDays is [Index.PruneBefore] for a machine without a ledger. It keeps the latest day with calls, and the given
// number of earlier ones. Days without calls do not count, so a clock's jump costs one day.
func (x *Index) KeepDays(ctx context.Context, days int) error {
	oldest, err := x.OldestKeptDay(ctx, days)
	if err != nil {
		return err
	}
	if err := x.pruneSlots(ctx, slotOf(oldest), math.MaxInt64); err != nil {
		return err
	}
	return x.Shrink(ctx)
}

// OldestKeptDay returns the beginning of the oldest day that [Index.KeepDays] keeps.
func (x *Index) OldestKeptDay(ctx context.Context, days int) (time.Time, error) {
	const day = 24 * time.Hour

	oldest, err := x.queryNumber(ctx, `WITH RECURSIVE days(start) AS (
			SELECT (SELECT max(ran) FROM calls) / ?1 * ?1
			UNION ALL
			SELECT (SELECT max(ran) FROM calls WHERE ran < start) / ?1 * ?1 FROM days WHERE start IS NOT NULL LIMIT ?2
		) SELECT coalesce(min(start), 0) FROM days`, day.Milliseconds()*numbersPerMilli, days+1)
	return time.UnixMilli(oldest / numbersPerMilli), err
}

// pruneSlots deletes the sums and the logged calls before a slot, except calls with an entry from first on. The entry
// alone cannot decide about a logged call, because it may be in the ledger of a team that the user has left.
func (x *Index) pruneSlots(ctx context.Context, slot, first int64) error {
	ran := slot * StepMin.Milliseconds() * numbersPerMilli
	if err := x.deleteCalls(ctx, `ran < ? AND +record IS NOT NULL AND coalesce(entry, 0) < ?`, ran, first); err != nil {
		return err
	}
	if err := x.deleteBelow(ctx, "counts", "slot", slot); err != nil {
		return err
	}
	return x.deleteBelow(ctx, "scores", "slot", slot)
}

// deleteCalls deletes the calls that a condition selects, with their words.
func (x *Index) deleteCalls(ctx context.Context, condition string, args ...any) error {
	if x.unsent.Load() {
		condition += ` AND number NOT IN (SELECT number FROM unsent)`
	}
	query := fmt.Sprintf(`SELECT count(*), json_group_array(ran) FROM (SELECT ran FROM calls WHERE %s LIMIT %d)`,
		condition, callsAtATime)

	return x.inBatches(ctx, func(w *Writer) bool {
		var count int
		var keys string
		w.queryRow([]any{&count, &keys}, query, args...)
		if count == 0 {
			return false
		}

		w.exec(`DELETE FROM calls WHERE ran IN (SELECT value FROM json_each(?))`, keys)
		w.exec(`DELETE FROM probes WHERE ran IN (SELECT value FROM json_each(?))`, keys)
		w.exec(`DELETE FROM words WHERE rowid IN (SELECT value FROM json_each(?))`, keys)

		// FTS5 only marks a deleted row, until it rewrites the pages with its words.
		w.exec(`INSERT INTO words (words, rank) VALUES ('merge', ?)`, callsAtATime)
		return true
	})
}

// deleteBelow deletes the rows in which the first column of the primary key is below a value.
func (x *Index) deleteBelow(ctx context.Context, table, column string, value int64) error {
	findLast := fmt.Sprintf(`SELECT %s FROM %s WHERE %[1]s < ? ORDER BY 1 LIMIT 1 OFFSET ?`, column, table)
	return x.inBatches(ctx, func(w *Writer) bool {
		last := value - 1
		more := w.queryValue(&last, findLast, value, rowsAtATime)

		w.exec(fmt.Sprintf(`DELETE FROM %s WHERE %s <= ?`, table, column), last)
		return more
	})
}

// sweep deletes the rows of the entries before first. Until then, searches leave them out. A run stays until its last
// entry is pruned.
func (x *Index) sweep(ctx context.Context, first int64) error {
	if err := x.sweepEntries(ctx, first); err != nil {
		return err
	}
	if err := x.sweepProgress(ctx, first); err != nil {
		return err
	}
	if err := x.deleteBelow(ctx, "sessions", "newest", first); err != nil {
		return err
	}
	if err := x.sweepFollowups(ctx, first); err != nil {
		return err
	}

	return x.Write(ctx, func(w *Writer) error {
		w.exec(`DELETE FROM gates WHERE newest < ?`, first)
		w.exec(`DELETE FROM reopened WHERE entry < ?`, first)
		w.exec(`DELETE FROM responses WHERE entry < ?`, first)
		w.exec(`DELETE FROM audits WHERE entry < ?`, first)
		w.exec(`DELETE FROM setbacks WHERE entry < ?`, first)
		w.exec(`DELETE FROM erased WHERE entry < ?`, first)
		return w.advanceCursor(cursorSwept, first)
	})
}

// sweepEntries deletes the keys of the entries before first.
func (x *Index) sweepEntries(ctx context.Context, first int64) error {
	const query = `SELECT count(*), json_group_array(rowid) FROM (SELECT rowid FROM entries WHERE rowid < ? LIMIT ?)`

	return x.inBatches(ctx, func(w *Writer) bool {
		var count int
		var indexes string
		w.queryRow([]any{&count, &indexes}, query, first, rowsAtATime)
		if count == 0 {
			return false
		}

		w.exec(`DELETE FROM entries WHERE rowid IN (SELECT value FROM json_each(?))`, indexes)

		// FTS5 only marks a deleted row, until it rewrites the pages with its words.
		w.exec(`INSERT INTO entries (entries, rank) VALUES ('merge', ?)`, callsAtATime)
		return true
	})
}

// sweepFollowups deletes the followups before an entry, except those that a remaining call awaits. That may be an
// unsent call, or the retry of a pruned request.
func (x *Index) sweepFollowups(ctx context.Context, first int64) error {
	const query = `SELECT min(
		(SELECT coalesce(min(entry), ?1) FROM calls WHERE entry < ?1),
		(SELECT coalesce(min(awaits), ?1) FROM calls WHERE awaits != entry AND awaits < ?1))`
	oldest, err := x.queryNumber(ctx, query, first)
	if err != nil {
		return err
	}
	return x.deleteBelow(ctx, "followups", "call", oldest)
}

// Shrink moves the write-ahead log into the database, and gives the log's space and all free pages back to the file
// system. SQLite does neither by itself: it reuses the log, and an idle index makes no checkpoint. If a search still
// reads the log after [busyTimeout], it stays until the next call.
func (x *Index) Shrink(ctx context.Context) error {
	x.writing.Lock()
	defer x.writing.Unlock()

	if x.write == nil {
		return nil // the next transaction opens the file again
	}
	if x.checking.Load() {
		return nil // waiting for that long read would stall all writes
	}
	if _, err := x.write.ExecContext(ctx, `PRAGMA wal_checkpoint(TRUNCATE)`); err != nil {
		return fmt.Errorf("shrink the call index: %w", x.noteDamage(err))
	}
	return nil
}

// sweepProgress reads the table progress in the order of its key, and deletes the runs of the entries before first.
// An index by entry would spare the reading, but double the table's size.
func (x *Index) sweepProgress(ctx context.Context, first int64) error {
	const (
		findEnd = `SELECT scope, time, first FROM progress WHERE (scope, time, first) >= (?, ?, ?)
			ORDER BY scope, time, first LIMIT 1 OFFSET ?`
		deleteOld = `DELETE FROM progress
			WHERE (scope, time, first) >= (?, ?, ?) AND (scope, time, first) < (?, ?, ?) AND entry < ?`
	)

	from := [3]int64{math.MinInt64, math.MinInt64, math.MinInt64}
	return x.inBatches(ctx, func(w *Writer) bool {
		end := [3]int64{math.MaxInt64, math.MaxInt64, math.MaxInt64}
		more := w.queryRow([]any{&end[0], &end[1], &end[2]}, findEnd, from[0], from[1], from[2], rowsAtATime)

		w.exec(deleteOld, from[0], from[1], from[2], end[0], end[1], end[2], first)
		from = end
		return more
	})
}

// inBatches runs one transaction after another, as long as batch reports that there is more to do.
func (x *Index) inBatches(ctx context.Context, batch func(*Writer) (more bool)) error {
	for more := true; more; {
		err := x.Write(ctx, func(w *Writer) error {
			more = batch(w)
			return ctx.Err()
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// cursorIndex returns a cursor that is the index of an entry, or 0.
func (w *Writer) cursorIndex(cursor string) int64 {
	entry, _ := strconv.ParseInt(w.Cursor(cursor), 10, 64)
	return entry
}

// advanceCursor sets such a cursor, unless it is further already.
func (w *Writer) advanceCursor(cursor string, entry int64) error {
	if entry <= w.cursorIndex(cursor) {
		return w.err
	}
	return w.SetCursor(cursor, strconv.FormatInt(entry, 10))
}
