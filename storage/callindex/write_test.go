package callindex

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestEntries_UsesPrimaryKeyRange: with a range of the primary key for each class, the work does not grow with the ledger.
func TestEntries_UsesPrimaryKeyRange(t *testing.T) {
	x, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()

	steps, err := search(t.Context(), x, `EXPLAIN QUERY PLAN `+newestEntries, []any{0, 0, 1, 1, "", "", ""}, func(step *string) []any {
		return []any{new(int), new(int), new(int), step}
	})
	plan := strings.Join(steps, "\n")
	if err != nil || !strings.Contains(plan, "SEARCH entries USING PRIMARY KEY (scope=? AND class=? AND entry>? AND entry<?)") || strings.Contains(plan, "B-TREE") || strings.Contains(plan, "SCAN entries") {
		t.Errorf("the plan is\n%s\n(%v), want a range of the primary key, and no sorting", plan, err)
	}
}

func TestAwait_WaitsOnlyForSmallLag(t *testing.T) {
	const has = 500
	for missing, want := range map[int64]time.Duration{
		0:              0,
		1:              awaitTimeout,
		awaitedMax:     awaitTimeout,
		awaitedMax + 1: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			x, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
			if err != nil {
				t.Fatal(err)
			}
			defer x.Close()
			x.entries.Store(has)

			began := time.Now()
			got, err := x.Await(t.Context(), has+missing)
			took := time.Since(began)
			if err != nil || got != has || took != want {
				t.Errorf("%d missing: %d entries after %v (%v), want %d after %v", missing, got, took, err, has, want)
			}
		})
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
		steps, err := search(t.Context(), x, `EXPLAIN QUERY PLAN `+query, []any{1, 2, 3, 4}, func(step *string) []any {
			return []any{new(int), new(int), new(int), step}
		})
		for _, seek := range seeks {
			if plan := strings.Join(steps, "\n"); err != nil || !strings.Contains(plan, "SEARCH progress USING PRIMARY KEY "+seek) || strings.Contains(plan, "SCAN progress") {
				t.Errorf("the plan is\n%s\n(%v), want a search with %s", plan, err, seek)
			}
		}
	}
}

// TestScopeOf_KindsNeverCollide: two equal rows would stop the index for ever, and 2³² hashes find an agent
// and a session that collide.
func TestScopeOf_KindsNeverCollide(t *testing.T) {
	for name := range strings.SplitSeq("abcdefgh", "") {
		for kind, scope := range []int64{scopeOf("", ""), scopeOf("", name), scopeOf(name, ""), scopeOf(name, name)} {
			if scope&3 != int64(kind) {
				t.Errorf("scope %d of %q is %x, want it to end with its kind", kind, name, scope)
			}
		}
	}
}
