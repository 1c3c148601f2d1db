package calllog

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// TestIDsOfEntries checks that `bizra log show` finds calls that only the ledger has by the id that `bizra log` lists.
func TestIDsOfEntries(t *testing.T) {
	dir := t.TempDir()
	l := &Log{Home: must(homedir.Open(dir))}
	x := must(callindex.Open(t.Context(), filepath.Join(dir, datadir.FileCallIndex)))
	defer x.Close()

	add := func(w *callindex.Writer, entry int64, tool string) error {
		return w.Add(time.Now(), &callindex.Row{
			Row: calls.Row{Call: wire.Call{Entry: &entry, Tool: tool, Verdict: outcome.Allowed}},
		})
	}
	if err := x.Write(t.Context(), func(w *callindex.Writer) error { return errors.Join(add(w, 1, "older"), add(w, 2, "newer")) }); err != nil {
		t.Fatal(err)
	}

	listed := must(l.List(t.Context(), wire.CallQuery{Limit: 10})).Calls
	if len(listed) != 2 {
		t.Fatalf("the log lists %d calls, want 2", len(listed))
	}

	for _, want := range listed {
		if got := must(l.Resolve(t.Context(), want.ID)); got.Tool != want.Tool || got.ID != want.ID {
			t.Errorf("the id %s names the %s call with the id %s, want the %s one",
				want.ID, got.Tool, got.ID, want.Tool)
		}
	}
}
