package callindex

import (
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// testIndex is an index in virtual time.
type testIndex struct {
	*Index
	t *testing.T
}

func withIndex(t *testing.T, run func(testIndex)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		index, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
		if err != nil {
			t.Fatal(err)
		}
		defer index.Close()
		run(testIndex{index, t})
	})
}

func (x testIndex) mustWrite(change func(*Writer) error) {
	x.t.Helper()
	if err := x.Write(x.t.Context(), change); err != nil {
		x.t.Fatal(err)
	}
}

func (x testIndex) mustList(query wire.CallQuery) *wire.CallPage {
	x.t.Helper()
	page, err := x.List(x.t.Context(), query)
	if err != nil {
		x.t.Fatal(err)
	}
	return page
}

// expectCalls compares the IDs and verdicts of all calls, the oldest first.
func (x testIndex) expectCalls(after string, want ...string) {
	x.t.Helper()
	var got []string
	for _, call := range x.mustList(wire.CallQuery{After: 1}).Calls {
		got = append(got, call.ID+" "+string(call.Verdict))
	}
	if !slices.Equal(got, want) {
		x.t.Errorf("after %s, the calls are %q, want %q", after, got, want)
	}
}

func newActiveIndex(t testing.TB) *Index {
	t.Helper()
	x, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = x.Close() })
	x.want()
	return x
}

func indexLedger(t testing.TB, x *Index, l fsm.ViewOpener) {
	t.Helper()
	for {
		_, more, err := x.indexNextBatch(t.Context(), l, -1)
		if err != nil {
			t.Fatal(err)
		}
		if !more {
			return
		}
	}
}

func searchIDs(t *testing.T, x *Index, text string) (ids []string) {
	t.Helper()
	for _, call := range check.Must(x.List(t.Context(), wire.CallQuery{Text: text})).Calls {
		ids = append(ids, call.ID)
	}
	return ids
}
