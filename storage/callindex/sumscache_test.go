package callindex

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestSumsCache_IsUsedOnlyAtItsCursors(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*Writer) error
		isValid bool
	}{
		"no change": {func(*Writer) error { return nil }, true},
		"a rebuild": {func(w *Writer) error { return w.SetCursor(cursorLedger, "") }, false},
		"pruning":   {func(w *Writer) error { return w.advanceCursor(cursorFirst, 1) }, false},
	} {
		x := newActiveIndex(t)
		indexLedger(t, x, newBusyLedger(t, 2, 1, func(*busyLedger) {}))
		check.NoError(t, x.Write(t.Context(), c.change))

		check.NoError(t, x.Write(t.Context(), func(w *Writer) error {
			w.loadCachedSums()
			if isUsed := len(w.cachedSums) > 0; isUsed != c.isValid {
				t.Errorf("after %s, the cache is used: %t, want %t", name, isUsed, c.isValid)
			}
			return nil
		}))
	}
}

// TestSumsCache_IgnoresFailedTransactions lets every transaction fail once, after it has saved its sums.
func TestSumsCache_IgnoresFailedTransactions(t *testing.T) {
	const stride = 47
	const breakProgress = `CREATE TRIGGER broken BEFORE INSERT ON progress BEGIN SELECT raise(FAIL, 'broken'); END`

	failing := newActiveIndex(t)
	failures := 0
	l := newVariedLedger(t, 1, func(l Ledger) {
		check.Must(failing.write.ExecContext(t.Context(), breakProgress))
		if _, _, err := failing.indexNextBatch(t.Context(), l, -1); err != nil {
			failures++
		}

		check.Must(failing.write.ExecContext(t.Context(), `DROP TRIGGER broken`))
		indexLedger(t, failing, l)
	})
	if failures == 0 {
		t.Fatal("no transaction has failed")
	}

	atOnce := newActiveIndex(t)
	indexLedger(t, atOnce, l)
	indexLedger(t, failing, l)
	expectSameResults(t, "after failures", runAllQueries(t, failing, l, stride), runAllQueries(t, atOnce, l, stride))
}

func TestSumsCache_IsBounded(t *testing.T) {
	w := &Writer{index: newActiveIndex(t), ctx: t.Context(), progress: map[string]*sessionProgress{"s": {}}}
	for cached, want := range map[int]int{cachedSumsMax - 1: cachedSumsMax, cachedSumsMax: 1} {
		w.cachedSums = map[int64][]byte{}
		for scope := range int64(cached) {
			w.cachedSums[scope+1] = nil
		}

		w.saveCachedSums()
		if got := len(w.index.sums.byScope); got != want {
			t.Errorf("after adding a session to %d, the cache has %d, want %d", cached, got, want)
		}
	}
}
