package callindex

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"modernc.org/sqlite"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// planOf returns the steps by which SQLite runs a query.
func planOf(t *testing.T, x *Index, query string, args ...any) string {
	t.Helper()
	columns := func(step *string) []any { return []any{new(int), new(int), new(int), step} }
	return strings.Join(check.Must(queryAll(t.Context(), x, `EXPLAIN QUERY PLAN `+query, args, columns)), "\n")
}

func TestQueryPlans_NeitherScanNorSort(t *testing.T) {
	latestEntries, entryArgs := selectEntries(wire.EntryQuery{Agent: "a", Limit: 1})
	oldestEntries, _ := selectEntries(wire.EntryQuery{Agent: "a", Limit: 1, OldestFirst: true})

	// SQLite calls every use of FTS5 a scan. After the colon, M stands for a match, and < and > for bounds of the rowid.
	x := newActiveIndex(t)
	for name, c := range map[string]struct {
		query string
		args  []any
		want  string
	}{
		"newest entries": {latestEntries, entryArgs, ":M1><"},
		"oldest entries": {oldestEntries, entryArgs, ":M1><"},
		"digest prefix":  {selectRows + byDigestPrefix, []any{"a", 1}, ":M1\nSEARCH c USING INTEGER PRIMARY KEY"},
		"all sessions":   {selectSessions(""), []any{"", 1, 1}, "USING INDEX sessions_newest (newest>? AND newest<?)"},
		"one session":    {selectSessions("s"), []any{"s", 1, 1}, "(id=?)"},
		"progress":       {progressBefore, []any{1, 1, 1}, "USING PRIMARY KEY (scope=? AND (time,first)<(?,?))"},
	} {
		plan := planOf(t, x, c.query, c.args...)
		if !strings.Contains(plan, c.want) {
			t.Errorf("%s: the plan is\n%s\nwant a step with %q", name, plan, c.want)
		}

		for step := range strings.Lines(plan) {
			isMatch := strings.Contains(step, "VIRTUAL TABLE INDEX") && strings.Contains(step, ":M")
			isSmallTable := strings.HasPrefix(step, "SCAN classes")
			if strings.HasPrefix(step, "SCAN") && !isMatch && !isSmallTable {
				t.Errorf("%s: the plan has the step %q, want no scan", name, step)
			}
			if strings.Contains(step, "B-TREE") {
				t.Errorf("%s: the plan has the step %q, want no sorting", name, step)
			}
		}
	}
}

// countPages returns the number of pages that a query reads.
func countPages(t *testing.T, x *Index, query string, args ...any) (pages int) {
	t.Helper()
	takeCount := func(conn any) error {
		hits, _, err := conn.(sqlite.DBStatus).Status(sqlite.DBStatusCacheHit, true)
		check.NoError(t, err)
		misses, _, err := conn.(sqlite.DBStatus).Status(sqlite.DBStatusCacheMiss, true)
		pages = hits + misses
		return err
	}

	check.NoError(t, x.write.Raw(takeCount))
	check.Must(x.write.ExecContext(t.Context(), `SELECT count(*) FROM (`+query+`)`, args...))
	check.NoError(t, x.write.Raw(takeCount))
	if pages == 0 {
		t.Fatalf("%s has read no page", query)
	}
	return pages
}

// newIndexOfTwoAgents returns an index in which two agents take turns. All steps of one are accepted, and all of the
// other are denied.
func newIndexOfTwoAgents(t *testing.T, size int) *Index {
	t.Helper()
	entries := make([]wire.Entry, size)
	for i := range entries {
		entries[i] = wire.Entry{Index: int64(i), Action: action.SessionTransition, AgentID: "good", Session: "calm"}
		if i%2 == 1 {
			entries[i].AgentID = "bad"
			entries[i].Session = "wild"
			entries[i].Gate = wire.GateFATE
		}
	}

	// Small pages and a single segment let the count show how much of a word's entries a query reads.
	x := newActiveIndex(t)
	check.Must(x.write.ExecContext(t.Context(), `INSERT INTO entries (entries, rank) VALUES ('pgsz', 64)`))
	check.NoError(t, x.Write(t.Context(), func(w *Writer) error {
		w.addKeys(entries)
		return nil
	}))
	check.Must(x.write.ExecContext(t.Context(), `INSERT INTO entries (entries) VALUES ('optimize')`))
	return x
}

// TestEntries_WorkDoesNotGrowWithLedger includes filters that each match half of the ledger, but nothing together.
func TestEntries_WorkDoesNotGrowWithLedger(t *testing.T) {
	const smallSize, growth = 1000, 16
	small := newIndexOfTwoAgents(t, smallSize)
	large := newIndexOfTwoAgents(t, growth*smallSize)

	for _, q := range []wire.EntryQuery{
		{},
		{Agent: "good"},
		{Session: "wild", Outcome: "denied"},
		{Agent: "good", Outcome: "denied"},
		{Agent: "good", Session: "wild"},
		{Gate: wire.GateFATE, Outcome: "accepted"},
	} {
		for _, q.OldestFirst = range []bool{false, true} {
			count := func(x *Index, size int64) int {
				q.From = size / 4
				q.Before = size * 3 / 4
				q.Limit = 10
				query, args := selectEntries(q)
				return countPages(t, x, query, args...)
			}

			// The B-trees of the large index are deeper.
			few := count(small, smallSize)
			if many := count(large, growth*smallSize); many > 3*few {
				t.Errorf("%+v reads %d pages of the small index, and %d of one that is %d times as large",
					q, few, many, growth)
			}
		}
	}
}

func TestGet_FindsDigestPrefixWithoutReadingOtherCalls(t *testing.T) {
	count := func(calls int) int {
		x := newActiveIndex(t)
		check.NoError(t, x.Write(t.Context(), func(w *Writer) error {
			for i := range calls {
				digest := fmt.Sprintf("%016x", uint64(i)*(math.MaxUint64/uint64(calls)))
				check.NoError(t, w.Add(time.UnixMilli(int64(i)), RowOf(wire.Call{Digest: digest, Verdict: outcome.Allowed})))
			}
			return nil
		}))

		if call := check.Must(x.Get(t.Context(), "7fffff")); !strings.HasPrefix(call.Digest, "7fffff") {
			t.Fatalf("the prefix 7fffff finds the digest %s", call.Digest)
		}
		return countPages(t, x, selectRows+byDigestPrefix, digestFacet("7fffff")+" *", candidatesMax)
	}

	if few, many := count(200), count(6400); many > 3*few {
		t.Errorf("a prefix reads %d pages among 200 calls, and %d among 6,400", few, many)
	}
}
