package callindex

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestTrace_ExcludesEarlierSessionWithSameID(t *testing.T) {
	l := newAgingLedger(t)
	l.openSession("twice")
	l.appendCall("twice")
	l.appendCall("twice")
	l.fillAndExpireFirstTile()
	l.openSession("twice")
	opening := check.Must(l.region.View().Entry(l.Size() - 1))
	l.appendCall("twice")

	x := newActiveIndex(t)
	indexLedger(t, x, l)
	trace := check.Must(x.Trace(t.Context(), "twice", opening))
	if total := trace.Total; total.Calls != 1 || total.Tokens != 4 || total.Entries != 14 {
		t.Errorf("the sums are %+v, want the second session's call and 4 tokens, and the 14 entries of both", total)
	}
	if trace.Before.Tokens != 0 || trace.Curve[0].Index < opening.Index {
		t.Errorf("the trace is %+v, want no tokens of the first session", trace)
	}
}

// TestTrace_UsesPrimaryKeySeeks: the cost of a trace does not grow with its session.
func TestTrace_UsesPrimaryKeySeeks(t *testing.T) {
	x, err := Open(t.Context(), filepath.Join(t.TempDir(), "callindex.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()

	for query, seeks := range map[string][]string{
		progressBefore: {"(scope=? AND (time,first)<(?,?))"},
		samples:        {"(scope=? AND time<?)", "(scope=? AND time=? AND first=?)"},
	} {
		steps, err := queryAll(t.Context(), x, `EXPLAIN QUERY PLAN `+query, []any{1, 2, 3, 4}, func(step *string) []any {
			return []any{new(int), new(int), new(int), step}
		})
		for _, seek := range seeks {
			if plan := strings.Join(steps, "\n"); err != nil || !strings.Contains(plan, "SEARCH progress USING PRIMARY KEY "+seek) || strings.Contains(plan, "SCAN progress") {
				t.Errorf("the plan is\n%s\n(%v), want a search with %s", plan, err, seek)
			}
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

		for _, point := range check.Must(x.sampleTrace(t.Context(), scopeOf("", "s"), 1, duration)) {
			got = append(got, point.Index)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the curve of %d ms has the entries %d, want %d", duration, got, want)
		}
	}
}
