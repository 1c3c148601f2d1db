package calllog

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
	"github.com/bizra/bizra/test/kit/damage"
)

// readCommands returns the commands in the index of a directory by their IDs, and the number of unsent calls.
func readCommands(t *testing.T, dir string) (commands map[string]string, unsent int64) {
	t.Helper()
	index := must(callindex.Open(t.Context(), filepath.Join(dir, datadir.FileCallIndex)))
	defer index.Close()

	check.NoError(t, index.TrackUnsent(t.Context()))
	check.NoError(t, index.RetryRebuilt(func() error { return index.Check(t.Context(), nil) }))

	commands = map[string]string{}
	for _, call := range must(index.List(t.Context(), wire.CallQuery{Limit: wire.PageItemsMax})).Calls {
		commands[call.ID] = call.Command
	}
	return commands, must(index.CountUnsent(t.Context()))
}

func TestIndex_MigratesFromFirstRelease(t *testing.T) {
	released := filepath.Join(t.TempDir(), datadir.FileCallIndex)
	home := corpus.Extract(t, "workstation.tar.gz")
	check.NoError(t, os.Rename(filepath.Join(home, ".bizra", datadir.FileCallIndex), released))

	want := map[string]string{}
	onlyInIndex := corpus.ReadReports(t).Workstation.OnlyInIndex
	var oldCall wire.Call
	for _, call := range corpus.DecodeLines[wire.Call](t, corpus.Read(t, "expected/workstation-log.jsonl")) {
		want[call.ID] = call.Command
		if slices.Contains(onlyInIndex, call.ID) {
			oldCall = call
		}
	}

	// Without its header, the file can't be migrated, but its rows are intact.
	got, _ := readCommands(t, damage.Zero(released, 0).Apply(t))
	check.Equal(t, got, want)

	got, unsent := readCommands(t, filepath.Dir(released))
	check.Equal(t, got, want)
	check.Equal(t, unsent, 0)

	// The migration has given the old rows checksums.
	const versionByte = 63
	got, _ = readCommands(t, damage.Flip(released, versionByte, 0).Apply(t))
	check.Equal(t, got, want)

	got, _ = readCommands(t, damage.Flip(released, bytes.Index(must(os.ReadFile(released)), []byte(oldCall.Command)), 0).Apply(t))
	delete(want, oldCall.ID)
	check.Equal(t, got, want)
}
