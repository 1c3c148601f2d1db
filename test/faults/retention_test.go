//go:build faults

package faults

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

// retentionScenarios creates the data directories of a voter that is about to prune, and of two read replicas that need
// a state sync.
func retentionScenarios(t *testing.T, dir string) []scenario {
	t.Helper()
	w := &week{t: t, dir: dir}
	awaySize := w.runSixDays()
	before := w.acked()

	// Three tiles are due on the seventh day. The archive has only two, so the third must stay.
	voter := Aged{Keep: 2, Archive: w.path("lagging"), First: 2 * ledger.TileWidth}
	copyDataDir(t, w.path("voter"), w.path("pruned"))
	check.NoError(t, voter.withNode(t.Context(), w.path("pruned"), func(n agedNode) error {
		check.NoError(t, voter.work(t.Context(), n, busyDay, &w.out))
		w.backUp(n.Node, "complete")
		return nil
	}))

	w.checkDetectsLoss(voter)

	all := w.acked()
	replica := Aged{Archive: w.path("complete"), First: 3 * ledger.TileWidth, Size: w.size()}
	away := replica
	away.Keep = retention.All
	away.Aside = awaySize

	step := regexp.MustCompile
	pruning := Steps{
		"pack":     step(`\.packing$`),
		"snapshot": step(` state\.snapshots`),
		"cut":      step(`^unlinkat state/series-`),
		"commit":   step(`^(write|f\w*sync) state(/MANIFEST.*)?$`),
	}
	syncing := Steps{
		"fetch":  step(` follow\.sync/parts`),
		"import": step(` follow\.sync/importing/`),
		"swap":   step(`^rename\w* follow(\.sync/importing)?$|^(fsync|unlinkat) follow\.sync(/replaced)?$`),
	}
	return []scenario{
		{name: "prune", base: w.path("voter"), acked: before, aged: &voter, steps: pruning},
		{name: "sync new", base: w.path("new"), acked: all, aged: &replica, steps: syncing, peer: w.path("pruned")},
		{name: "sync again", base: w.path("away"), acked: all, aged: &away, steps: syncing, peer: w.path("pruned")},
	}
}

// checkDetectsLoss shows that [Aged.Check] fails if entries are neither on the node nor in its archive.
func (w *week) checkDetectsLoss(voter Aged) {
	copyDataDir(w.t, w.path("pruned"), w.path("loser"))
	copyDataDir(w.t, voter.Archive, w.path("damaged"))
	voter.Archive = w.path("damaged")
	check.NoError(w.t, os.Remove(filepath.Join(voter.Archive, "tile", "entries", "001")))

	if err := voter.Check(w.t.Context(), w.path("loser"), w.dir, w.acked()); !errors.Is(err, merkle.ErrPruned) {
		w.t.Fatalf("check a node whose archive lacks a pruned tile: got %v, want %v", err, merkle.ErrPruned)
	}
}
