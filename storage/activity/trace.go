package activity

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/sdk/wire"
)

// Each entry of a session has a row with the sums up to it. So a page of a long session needs none of the entries
// before it.
const traceSchema = `
CREATE TABLE progress (
	scope INTEGER, time INTEGER, entry INTEGER, belief REAL, tokens INTEGER,
		entries INTEGER, calls INTEGER, wasted INTEGER, rollbacks INTEGER, overspent INTEGER,
	lowest REAL, lowest_entry INTEGER, lanes TEXT, PRIMARY KEY (scope, time, entry)
) WITHOUT ROWID;
-- where the newest session begins, for an id that was opened again after its session had expired
CREATE TABLE reopened (scope INTEGER PRIMARY KEY, time INTEGER NOT NULL, entry INTEGER NOT NULL);
`

const progressBefore = `SELECT time, entry, belief, tokens,
	entries, calls, wasted, rollbacks, overspent, lowest, lowest_entry, lanes FROM progress
	WHERE scope = ? AND (time, entry) < (?, ?) ORDER BY time DESC, entry DESC LIMIT 1`

func progressColumns(p *wire.Progress) []any {
	return []any{
		&p.Time, &p.Index, &p.Belief, &p.Tokens, &p.Entries, &p.Calls, &p.Wasted, &p.Rollbacks, &p.Overspent,
		&p.Lowest, &p.LowestIndex,
		fromJSON{&p.Lanes},
	}
}

// addProgress adds the row of an entry. keys is the result of [Keys].
func (w *Writer) addProgress(entry *fsm.Entry, keys wire.Entry) {
	if keys.Session == "" {
		return
	}

	scope := scopeOf("", keys.Session)
	progress := w.progress[keys.Session]
	if progress == nil {
		progress = new(wire.Progress)
		w.row(progressColumns(progress), progressBefore, scope, entry.TimeMillis, entry.Index)
		w.progress[keys.Session] = progress
	}

	if keys.Action == action.SessionOpen && keys.Gate == "" {
		w.restartProgress(progress, scope, entry)
	}

	keys.Receipt = &wire.Receipt{Details: entry.Outcome.Details}
	progress.Lanes.Add(&keys)
	progress.Entries++

	var meta wire.CallMeta
	if keys.To != "" {
		meta = wire.ReadCallMeta(entry.Envelope.Payload.Data)
	}
	switch {
	case keys.Gate == wire.GateBudget:
		progress.Overspent++
	case keys.Gate != "":
		// Any other denied entry counts only as an entry.
	case meta.Inference != nil && meta.Inference.Tier != "":
		// A call to a model does not count, because only calls of tools can be wasted.
	case keys.To == "computing":
		progress.Calls++
	case keys.Ancestor != "":
		progress.Rollbacks++
	case keys.To == "failed", keys.To == "validated" && meta.Wasted != "":
		// A session can also fail without a call, and no more calls can be wasted than were made.
		progress.Wasted = min(progress.Wasted+1, progress.Calls)
	}

	// Only a transition has an NTU.
	if ntu := entry.Outcome.NTU; ntu != nil && keys.Gate == "" {
		data := entry.Envelope.Payload.Data
		progress.Tokens += max(number(data, "use", "tokens"), min(number(data, "spent", "tokens"), claimedMax))
		progress.Belief = &ntu.Belief
		if progress.LowestIndex == 0 || ntu.Belief < progress.Lowest {
			progress.Lowest = ntu.Belief
			progress.LowestIndex = entry.Index
		}
	}

	lanes, _ := json.Marshal(progress.Lanes) //nolint:errchkjson // strings
	w.exec(`INSERT INTO progress VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)`,
		scope, entry.TimeMillis, entry.Index, progress.Belief, progress.Tokens, progress.Entries, progress.Calls,
		progress.Wasted, progress.Rollbacks, progress.Overspent, progress.Lowest, progress.LowestIndex, string(lanes))
}

// restartProgress begins the sums again if an entry has opened the id of an expired session. Only the entries are
// counted on, because a list by that id has those of both sessions.
func (w *Writer) restartProgress(progress *wire.Progress, scope int64, opening *fsm.Entry) {
	hasTip := slices.ContainsFunc(progress.Lanes, func(head string) bool { return head != "" })
	if !hasTip && progress.Belief == nil {
		return
	}

	*progress = wire.Progress{Entries: progress.Entries}
	w.exec(`INSERT OR REPLACE INTO reopened VALUES (?, ?, ?)`, scope, opening.TimeMillis, opening.Index)
}

// samples looks up one row for each of 301 times, however many entries the session has.
const samples = `WITH RECURSIVE n(i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM n WHERE i < 300),
	first(at) AS MATERIALIZED (SELECT ?3)
	SELECT DISTINCT time, entry, belief, tokens FROM n, first CROSS JOIN progress WHERE scope = ?1 AND (time, entry) =
		(SELECT time, entry FROM progress WHERE scope = ?1 AND time <= at + (?2 - at) * i / 300
			ORDER BY time DESC, entry DESC LIMIT 1) ORDER BY entry`

// Trace sums up the newest session with an id: as a whole, and before an entry. [wire.Progress.Entries] counts what
// [Index.Entries] lists for that id. The error matches [ErrNotFound] if that is nothing.
func (x *Index) Trace(ctx context.Context, session string, before *fsm.Entry) (*wire.Trace, error) {
	scope := scopeOf("", session)
	t := new(wire.Trace)
	for p, at := range map[*wire.Progress][]any{
		&t.Before: {scope, before.TimeMillis, before.Index},
		&t.Total:  {scope, int64(math.MaxInt64), 0},
	} {
		found, err := search(ctx, x, progressBefore, at, progressColumns)
		if err != nil {
			return nil, err
		}
		if len(found) > 0 {
			*p = found[0]
		}
	}

	start, err := x.startOf(ctx, scope)
	if err != nil {
		return nil, err
	}
	t.Total.Entries = max(t.Total.Entries-start.pruned, 0)
	t.Before.Entries = max(t.Before.Entries-start.pruned, 0)

	// Any agent can open an expired id. It must not learn what the earlier session has spent.
	if t.Before.Index < start.reopened {
		t.Before.Tokens = 0
	}

	args := []any{scope, max(int64(t.Total.Time), start.time), start.time}
	t.Curve, err = search(ctx, x, samples, args, func(s *wire.TracePoint) []any {
		return []any{&s.Time, &s.Index, &s.Belief, &s.Tokens}
	})
	if err == nil && len(t.Curve) == 0 {
		err = ErrNotFound
	}
	return t, err
}

// traceStart says where the trace of an id begins.
type traceStart struct {
	time     int64 // of the newest session's oldest entry that is not pruned
	pruned   int64 // number of the id's entries
	reopened int64 // the entry that opened the id again, or 0
}

func (x *Index) startOf(ctx context.Context, scope int64) (traceStart, error) {
	const query = `SELECT max(p.time, coalesce(r.time, 0)), entries - 1, coalesce(r.entry, 0)
		FROM progress p LEFT JOIN reopened r USING (scope)
		WHERE scope = ? AND p.entry >= ` + firstEntry + ` ORDER BY p.time, p.entry LIMIT 1`

	found, err := search(ctx, x, query, []any{scope}, func(s *traceStart) []any {
		return []any{&s.time, &s.pruned, &s.reopened}
	})
	if len(found) == 0 {
		return traceStart{}, cmp.Or(err, ErrNotFound)
	}
	return found[0], nil
}
