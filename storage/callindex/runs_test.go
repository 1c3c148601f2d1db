package callindex

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func expectSameResults(t *testing.T, when string, got, want []string) {
	t.Helper()
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("%s, the index answers\n%s, want\n%s", when, got[i], want[i])
		}
	}
}

// TestRuns_DoNotChangeResults compares the longest runs with those of an index that reads each step by itself.
func TestRuns_DoNotChangeResults(t *testing.T) {
	const stride = 47
	stepwise, atOnce := newActiveIndex(t), newActiveIndex(t)
	l := newVariedLedger(t, 1, func(l Ledger) { indexLedger(t, stepwise, l) })
	indexLedger(t, stepwise, l)
	indexLedger(t, atOnce, l)
	expectSameResults(t, "before pruning", runAllQueries(t, atOnce, l, stride), runAllQueries(t, stepwise, l, stride))

	l.prune(t)
	check.NoError(t, stepwise.PruneBefore(t.Context(), pruneIndex))
	check.NoError(t, atOnce.PruneBefore(t.Context(), pruneIndex))
	if check.Must(atOnce.searchNumber(t.Context(), `SELECT count(*) FROM progress WHERE first < ?`, pruneIndex)) == 0 {
		t.Fatal("the cut divides no run")
	}
	expectSameResults(t, "after pruning", runAllQueries(t, atOnce, l, stride), runAllQueries(t, stepwise, l, stride))
}

func TestEntries_MatchesFullScan(t *testing.T) {
	l := newVariedLedger(t, 2, func(Ledger) {})
	x := newActiveIndex(t)
	indexLedger(t, x, l)

	var all []wire.Entry
	for _, entry := range allEntries(l.region, 0) {
		all = append(all, Keys(entry))
	}

	allows := func(filter, value string) bool { return filter == "" || filter == value }
	for _, q := range entryQueries(l.Size(), 13) {
		var want []int64
		for _, e := range all {
			outcome := "accepted"
			if e.Gate != "" {
				outcome = "denied"
			}
			inScope := allows(q.Agent, e.AgentID) && allows(q.Session, e.Session)
			inClass := allows(q.Action, e.Action) && allows(string(q.Gate), string(e.Gate)) && allows(q.Outcome, outcome)
			if inScope && inClass && e.Index >= q.From && e.Index < q.Before {
				want = append(want, e.Index)
			}
		}
		if !q.OldestFirst {
			slices.Reverse(want)
		}
		want = want[:min(len(want), q.Limit)]

		if got := check.Must(x.Entries(t.Context(), q)); !slices.Equal(got, want) {
			t.Fatalf("%+v finds %d, want %d", q, got, want)
		}
	}
}

// TestCurve_HasLatestPointOfEachSample uses a session with one entry in each millisecond.
func TestCurve_HasLatestPointOfEachSample(t *testing.T) {
	const entries = 5000
	x := newActiveIndex(t)
	check.NoError(t, x.Write(t.Context(), func(w *Writer) error {
		session := w.progressOf("s", &entry.Entry{})
		for range entries {
			session.latest.Index++
			session.latest.Time++
			w.extendRun(session)
		}
		return nil
	}))

	for _, duration := range []int64{0, 1, curveSteps - 1, curveSteps, curveSteps + 1, 1234, entries - 1} {
		var got, want []int64
		for step := range int64(curveSteps + 1) {
			want = append(want, 1+duration*step/curveSteps)
		}
		want = slices.Compact(want)

		for _, point := range check.Must(x.curve(t.Context(), scopeOf("", "s"), 1, duration)) {
			got = append(got, point.Index)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the curve of %d ms has the entries %d, want %d", duration, got, want)
		}
	}
}

// FuzzRuns: a damaged row must cause a rebuild, and no panic.
func FuzzRuns(f *testing.F) {
	sums := wire.Progress{
		TracePoint: wire.TracePoint{Index: 1, Time: 2, Belief: new(0.0), Tokens: math.MaxInt64},
		Entries:    3, Calls: 4, Wasted: 5, Rollbacks: 6, Overspent: 7, Lowest: 0.5, LowestIndex: 8,
		Lanes: wire.Lanes{"", "ab", ""},
	}
	run := appendProgress(appendProgress(nil, &sums), &wire.Progress{})

	var decoded progressRun
	if err := decoded.Scan(run); err != nil || !reflect.DeepEqual(decoded, progressRun{sums, {}}) {
		f.Fatalf("the run is decoded as %+v (%v), want %+v and zeros", decoded, err, sums)
	}
	for end := range run {
		f.Add(run[:end])
	}
	f.Add([]byte("70 9 2"))

	f.Fuzz(func(t *testing.T, column []byte) {
		_, entriesErr := appendRun(nil, string(column))
		for _, err := range []error{entriesErr, new(progressRun).Scan(column), new(pointRun).Scan(column)} {
			if err != nil && !unusable(err) {
				t.Errorf("decoding %x: %v, want an error that causes a rebuild", column, err)
			}
		}
	})
}
