package activity

import (
	"context"
	"encoding/json"
	"math"

	"github.com/bizra/bizra/fsm"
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

// samples looks up one row for each of 301 times, however many entries the session has.
const samples = `WITH RECURSIVE n(i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM n WHERE i < 300),
	first(at) AS MATERIALIZED (SELECT min(time) FROM progress WHERE scope = ?1)
	SELECT DISTINCT time, entry, belief, tokens FROM n, first CROSS JOIN progress WHERE scope = ?1 AND (time, entry) =
		(SELECT time, entry FROM progress WHERE scope = ?1 AND time <= at + (?2 - at) * i / 300
			ORDER BY time DESC, entry DESC LIMIT 1) ORDER BY entry`

// Trace sums up a session: as a whole, and before an entry. The error matches [ErrNotFound] if the session has no
// entries.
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

	var err error
	t.Curve, err = search(ctx, x, samples, []any{scope, int64(t.Total.Time)}, func(s *wire.TracePoint) []any {
		return []any{&s.Time, &s.Index, &s.Belief, &s.Tokens}
	})
	if err == nil && len(t.Curve) == 0 {
		err = ErrNotFound
	}
	return t, err
}
