package retention

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/sdk/wire"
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
