package retention

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/sdk/wire"
)

func TestParseKeep(t *testing.T) {
	for _, text := range []string{"", "all", "2d", "36500d"} {
		if keep, err := ParseKeep(text); err != nil || keep.String() != text {
			t.Errorf("%q gives %q, %v", text, keep, err)
		}
	}
	for _, text := range []string{"90", "1d", "0d", "-1d", "36501d", "3m", "none"} {
		if keep, err := ParseKeep(text); err == nil {
			t.Errorf("%q gives %q, want an error", text, keep)
		}
	}
}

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

	_, waitsFor, why := new(Pruner).advance(t.Context(), own, 0, 3*stepEntries, 3*stepEntries)
	want := []int64{stepEntries, stepEntries + 256}
	if !slices.Equal(state.prunedAt, want) || waitsFor != "b" || why == nil {
		t.Errorf("cut at %v and waits for %q (%v), want %v and b", state.prunedAt, waitsFor, why, want)
	}
}

func TestCalendar_ReportsStaleSnapshot(t *testing.T) {
	days := calendar{starts: []int64{6000, 5000, 4000, 3000, 2000, 1000, 0}, keep: 2, history: 2}
	for size, late := range map[int64]int{6001: 0, 5001: 0, 4001: 2, 3001: 3} {
		var newest snapshot.Info
		newest.Size = size
		got := days.progress([]snapshot.Info{newest}, nil)
		if got.LateDays != late || (got.WaitsFor == wire.WaitsForSnapshot) != (late > 0) {
			t.Errorf("with a snapshot of %d entries: got %+v, want %d days late", size, got, late)
		}
	}
}

func TestPruner_ReportsHungStep(t *testing.T) {
	var pruner Pruner
	pruner.noteStep(time.Now().Add(-2 * day))
	if got := pruner.Progress(); got.WaitsFor != wire.WaitsForStore || got.LateDays != 2 {
		t.Errorf("two days into a step: got %+v, want two days late", got)
	}
}
