package callindex

import (
	"math"
	"reflect"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func expectSameResults(t *testing.T, when string, got, want []string) {
	t.Helper()
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("%s, the index returns\n%s, want\n%s", when, got[i], want[i])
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
	if check.Must(atOnce.queryNumber(t.Context(), `SELECT count(*) FROM progress WHERE first < ?`, pruneIndex)) == 0 {
		t.Fatal("the cut divides no run")
	}
	expectSameResults(t, "after pruning", runAllQueries(t, atOnce, l, stride), runAllQueries(t, stepwise, l, stride))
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

	f.Fuzz(func(t *testing.T, column []byte) {
		for _, err := range []error{new(progressRun).Scan(column), new(pointRun).Scan(column)} {
			if err != nil && !needsRebuild(err) {
				t.Errorf("decoding %x: %v, want an error that causes a rebuild", column, err)
			}
		}
	})
}
