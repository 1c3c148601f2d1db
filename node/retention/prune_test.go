package retention

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

type pruneRecorder struct {
	fsm.ViewOpener
	prunedAt []int64
}

func (r *pruneRecorder) Prune(_ context.Context, first int64) error {
	r.prunedAt = append(r.prunedAt, first)
	return nil
}

func holdAt(name string, end int64) Hold {
	return Hold{name, func(_ context.Context, _, to int64) (int64, error) {
		if end < to {
			return end, errors.New("it is behind")
		}
		return to, nil
	}}
}

func TestPruner_StopsAtSlowestHold(t *testing.T) {
	state := new(pruneRecorder)
	own := &Ledger{State: state, Holds: []Hold{
		holdAt("a", stepEntries+900), holdAt("b", stepEntries+300), holdAt("c", stepEntries+600),
	}}

	_, waitsFor, why := new(Pruner).advanceFirstEntry(t.Context(), own, 0, 3*stepEntries, 3*stepEntries)
	want := []int64{stepEntries, stepEntries + 256}
	if !slices.Equal(state.prunedAt, want) || waitsFor != "b" || why == nil {
		t.Errorf("cut at %v and waits for %q (%v), want %v and b", state.prunedAt, waitsFor, why, want)
	}
}

func TestPruner_ReportsHungStep(t *testing.T) {
	var pruner Pruner
	pruner.noteStep(time.Now().Add(-2 * day))
	if got := pruner.Progress(); got.WaitsFor != wire.WaitsForStore || got.LateDays != 2 {
		t.Errorf("two days into a step: got %+v, want two days late", got)
	}
}

func TestPruner_PrunesOnlyWhatArchiveHas(t *testing.T) {
	region := testregion.NewShortHistory(t, "a")
	rig := newAsideRig(t, 2)
	live := rig.setLiveLedger(region.Machine)
	state := live.State.(*pruneRecorder)
	live.Holds = []Hold{holdAt(wire.WaitsForArchive, ledger.TileWidth-1)}

	for _, sessions := range []int{ledger.TileWidth, 1, 1, 1, 1, 1} {
		region.CertifyNextDay(sessions)
		rig.runAndExpectStores("a day passes", 1, 0)
	}
	check.Equal(t, state.prunedAt, nil)
	check.Equal(t, rig.pruner.Progress().WaitsFor, wire.WaitsForArchive)

	live.Holds = []Hold{holdAt(wire.WaitsForArchive, ledger.TileWidth)}
	rig.runAndExpectStores("the archive has caught up", 0, 0)
	check.Equal(t, state.prunedAt, []int64{ledger.TileWidth})
}

// A wrong directory must show long before the first entries are due.
func TestPruner_ReportsMissingArchive(t *testing.T) {
	whole, pruned := newWholeAndPrunedReplicas(t)
	const missing = "the archive is not mounted"

	for name, c := range map[string]struct {
		keep            Keep
		state           *fsm.Machine
		waitsFor, fault string
	}{
		"nothing is due yet":          {90, whole, wire.WaitsForArchive, ""},
		"entries are only there":      {90, pruned, wire.WaitsForArchive, missing},
		"the node has pruned earlier": {All, pruned, "", missing},
		"the node does not need it":   {All, whole, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			rig := newAsideRig(t, c.keep)
			rig.setLiveLedger(c.state).FindArchive = func(context.Context) (int64, error) { return 0, errors.New(missing) }
			rig.runAndExpectStores("one round", 0, 0)
			check.Equal(t, rig.pruner.Progress().WaitsFor, c.waitsFor)
			check.Equal(t, rig.pruner.Progress().ArchiveFault, c.fault)
		})
	}
}
