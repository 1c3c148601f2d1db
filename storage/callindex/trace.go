package callindex

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Each entry of a session has the sums up to it. So a page of a long session needs none of the entries before it.
// A row has a run: the sums of consecutive entries of a session, from one transaction.
const traceSchema = `
-- where the newest session begins, for an id that was opened again after its session had expired
CREATE TABLE reopened (scope INTEGER PRIMARY KEY, time INTEGER NOT NULL, entry INTEGER NOT NULL);
CREATE TABLE progress (
	scope INTEGER,
	time  INTEGER, first INTEGER, -- where the run begins
	entry INTEGER,                -- its last entry
	sums  BLOB,                   -- see appendProgress
	PRIMARY KEY (scope, time, first)
) WITHOUT ROWID;
`

// progressBefore selects the last run that begins before an entry.
const progressBefore = `SELECT sums FROM progress
	WHERE scope = ? AND (time, first) < (?, ?) ORDER BY time DESC, first DESC LIMIT 1`

// runBytesFull ends a run. With the usual few lanes, its row then needs no overflow page.
const runBytesFull = 400

// usualSumsBytes is the initial capacity of a run. It fits one entry, the usual length in a busy region.
const usualSumsBytes = 96

// sessionProgress has the latest sums of a session, and the run that is not written yet.
type sessionProgress struct {
	scope  int64
	latest wire.Progress
	first  wire.TracePoint // of the run
	run    []byte
}

// extendRun adds the latest sums of a session to its run.
func (w *Writer) extendRun(session *sessionProgress) {
	if len(session.run) == 0 {
		session.first = session.latest.TracePoint
		session.run = make([]byte, 0, usualSumsBytes)
	}

	session.run = appendProgress(session.run, &session.latest)
	if len(session.run) >= runBytesFull {
		w.endRun(session)
	}
}

// endRun queues the run of a session for writing, unless it is empty.
func (w *Writer) endRun(session *sessionProgress) {
	if len(session.run) == 0 {
		return
	}

	w.newRuns = append(w.newRuns,
		session.scope, int64(session.first.Time), session.first.Index, session.latest.Index, session.run)
	session.run = nil
}

// progressOf returns a session's sums before its next entry, and keeps them for the transaction.
func (w *Writer) progressOf(id string, next *entry.Entry) *sessionProgress {
	if session := w.progress[id]; session != nil {
		return session
	}

	scope := scopeOf("", id)
	var stored progressRun
	if cached := w.cachedSums[scope]; cached != nil {
		w.err = cmp.Or(w.err, stored.Scan(cached))
	} else {
		w.queryValue(&stored, progressBefore, scope, next.TimeMillis, next.Index)
	}

	w.progress[id] = &sessionProgress{scope: scope, latest: stored.before(next.Index)}
	return w.progress[id]
}

// addProgress adds the sums up to an entry.
func (w *Writer) addProgress(view *fsm.View, entry *parsedEntry) {
	keys := entry.keys
	if keys.Session == "" {
		return
	}

	session := w.progressOf(keys.Session, entry.Entry)
	progress := &session.latest
	if entry.OpensSession() {
		w.restartProgress(progress, session.scope, entry.Entry)
	}

	keys.Receipt = &outcome.Receipt{Details: entry.Outcome.Details}
	progress.Lanes.Add(&keys)
	progress.Entries++

	switch {
	case keys.Gate == wire.GateBudget:
		progress.Overspent++
	case keys.Gate != "":
		// Any other denied entry counts only as an entry.
	case keys.Ancestor != "":
		progress.Rollbacks++
	case keys.To != "":
		progress.Tokens += min(numberAt(entry.field("spent"), "tokens"), claimedMax)
		countCalls(progress, view, entry)
	}

	// Only an accepted step that reports a result has an NTU.
	if ntu := entry.Outcome.NTU; ntu != nil {
		progress.Belief = &ntu.Belief
		if progress.LowestIndex == 0 || ntu.Belief < progress.Lowest {
			progress.Lowest = ntu.Belief
			progress.LowestIndex = entry.Index
		}
	}

	progress.Index = entry.Index
	progress.Time = keys.Time
	w.extendRun(session)
}

// countCalls counts the call that an accepted transition makes, and the calls that it reports as wasted.
func countCalls(progress *wire.Progress, view *fsm.View, entry *parsedEntry) {
	if entry.isToolCall() {
		progress.Calls++
		if entry.isWasted() {
			progress.Wasted++
		}
	}

	result := entry.parentResult()
	endsWasted := wire.IsFinished(result) && entry.meta.Wasted != "" && !entry.IsCall()
	if result != wire.ResultFailed && !endsWasted {
		return
	}

	// The parent may be a model call or a branch, or may have reported its own result. A pruned one is not counted.
	stored, err := view.Entry(entry.Outcome.Ends)
	if err != nil {
		return
	}

	parent := parseEntry(stored)
	if parent.isToolCall() && !parent.isWasted() && !wire.IsFinished(parent.meta.Result) {
		progress.Wasted++
	}
}

// isToolCall leaves out model calls, because only tool calls can be wasted.
func (e *parsedEntry) isToolCall() bool {
	return e.keys.To == "computing" && e.field("tool").String() != effect.ModelTool
}

func (e *parsedEntry) isWasted() bool {
	return e.meta.Result == wire.ResultFailed || e.meta.Wasted != ""
}

// restartProgress begins the sums again if an entry has opened the id of an expired session. Only the entries are
// counted on, because a list by that id has those of both sessions.
func (w *Writer) restartProgress(progress *wire.Progress, scope int64, opening *entry.Entry) {
	hasTip := slices.ContainsFunc(progress.Lanes, func(head string) bool { return head != "" })
	hasSums := progress.Belief != nil || progress.Calls+progress.Tokens+progress.Rollbacks > 0
	if !hasTip && !hasSums {
		return
	}

	*progress = wire.Progress{Entries: progress.Entries}
	w.exec(`INSERT OR REPLACE INTO reopened VALUES (?, ?, ?)`, scope, opening.TimeMillis, opening.Index)
}

// curveSteps is the number of equal intervals between the times at which a curve is sampled.
const curveSteps = 300

// samples selects the last run that begins by each sample time, the latest run first. The times begin at ?2, and divide
// the duration ?3 into ?4 steps. From each run, the query goes to the last sample time before it. So it reads no run
// twice, and at most one for each time, however many entries the session has.
const samples = `WITH RECURSIVE runs(began, sums) AS (
		VALUES (?2 + ?3 + 1, NULL)
		UNION ALL
		SELECT time, progress.sums FROM runs CROSS JOIN progress WHERE began > ?2 AND scope = ?1 AND (time, first) = (
			SELECT time, first FROM progress
			WHERE scope = ?1 AND time <= ?2 + ?3 * (((began - ?2) * ?4 - 1) / max(?3, 1)) / ?4
			ORDER BY time DESC, first DESC LIMIT 1)
	) SELECT sums FROM runs WHERE sums IS NOT NULL`

// sampleTrace returns the latest point of a session at each sample time, without repetitions.
func (x *Index) sampleTrace(ctx context.Context, scope, startMillis, durationMillis int64) ([]wire.TracePoint, error) {
	args := []any{scope, startMillis, durationMillis, curveSteps}
	runs, err := queryAll(ctx, x, samples, args, func(run *pointRun) []any { return []any{run} })
	if err != nil {
		return nil, err
	}
	slices.Reverse(runs)
	points := slices.Concat(runs...)

	var curve []wire.TracePoint
	for step := range int64(curveSteps + 1) {
		sampleMillis := startMillis + durationMillis*step/curveSteps
		passed := 0
		for passed < len(points) && int64(points[passed].Time) <= sampleMillis {
			passed++
		}

		if passed > 0 {
			curve = append(curve, points[passed-1])
			points = points[passed:]
		}
	}
	return curve, nil
}

// sumsBefore returns the sums of a session before an entry of the ledger.
func (x *Index) sumsBefore(ctx context.Context, scope, timeMillis, index int64) (wire.Progress, error) {
	args := []any{scope, timeMillis, index}
	runs, err := queryAll(ctx, x, progressBefore, args, func(run *progressRun) []any { return []any{run} })
	if len(runs) == 0 {
		return wire.Progress{}, err
	}
	return runs[0].before(index), nil
}

// Trace sums up the latest session with an id: as a whole, and before an entry. [wire.Progress.Entries] counts what
// [Index.Entries] lists for that id. The error matches [ErrNotFound] if that is nothing.
func (x *Index) Trace(ctx context.Context, session string, before *entry.Entry) (*wire.Trace, error) {
	scope := scopeOf("", session)
	start, err := x.startOf(ctx, scope)
	if err != nil {
		return nil, err
	}

	t := new(wire.Trace)
	t.Before, err = x.sumsBefore(ctx, scope, before.TimeMillis, before.Index)
	if err != nil {
		return nil, err
	}
	t.Total, err = x.sumsBefore(ctx, scope, math.MaxInt64, math.MaxInt64)
	if err != nil {
		return nil, err
	}

	// A sweep leaves the pruned entries that share a run with a later one.
	if t.Before.Index < start.swept {
		t.Before = wire.Progress{}
	}
	t.Total.Entries = max(t.Total.Entries-start.pruned, 0)
	t.Before.Entries = max(t.Before.Entries-start.pruned, 0)

	// Any agent can open an expired id. It must not learn what the earlier session has spent.
	if t.Before.Index < start.reopened {
		t.Before.Tokens = 0
	}

	t.Curve, err = x.sampleTrace(ctx, scope, start.time, max(int64(t.Total.Time)-start.time, 0))
	if err == nil && len(t.Curve) == 0 {
		err = ErrNotFound
	}
	return t, err
}

// traceStart says where the trace of an id begins.
type traceStart struct {
	time     int64 // of the latest session's oldest entry that is not pruned
	pruned   int64 // number of the id's entries
	reopened int64 // the entry that opened the id again, or 0
	swept    int64 // see cursorSwept
}

func (x *Index) startOf(ctx context.Context, scope int64) (traceStart, error) {
	const query = `SELECT coalesce(r.time, 0), coalesce(r.entry, 0), ` + sweptEntry + `,
			sums, ` + firstEntry + ` AS kept
		FROM progress p LEFT JOIN reopened r USING (scope)
		WHERE scope = ? AND p.entry >= kept ORDER BY p.time, p.first LIMIT 1`

	var run progressRun
	var firstKept int64
	found, err := queryAll(ctx, x, query, []any{scope}, func(s *traceStart) []any {
		return []any{&s.time, &s.reopened, &s.swept, &run, &firstKept}
	})
	oldest := slices.IndexFunc(run, func(p wire.Progress) bool { return p.Index >= firstKept })
	if err != nil || oldest < 0 {
		return traceStart{}, cmp.Or(err, ErrNotFound)
	}

	start := found[0]
	start.time = max(start.time, int64(run[oldest].Time))
	start.pruned = run[oldest].Entries - 1
	return start, nil
}
