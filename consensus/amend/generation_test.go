package amend

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestReportedLocksDoNotBindANewGeneration(t *testing.T) {
	own := testregion.New(t, fsmtest.New(4, 1), "a")
	ledgers := Ledgers{Region: "a", Read: func(region string, read func(*fsm.View) error) error {
		if region != "a" {
			return fsm.ErrNotFound
		}
		return fsm.WithView(own.Machine, read)
	}}

	for generation, wantPending := range map[int64]int{0: 1, 2: 0} {
		next := own.Document().Next()
		next.Regions[1].Generation = generation
		h := newHandover(own.Document(), next)
		h.reports = []attestation.LockReport{reportOf(checkpoint.TreeHead{}), reportOf(checkpoint.TreeHead{}), reportOf(headOn(1, 5))}

		moves, pending, err := ledgers.selectLocks(h, []string{"b"})
		if err != nil || len(moves) > 0 || len(pending) != wantPending {
			t.Errorf("an unproven lock on generation %d: moves %v, pending %q (%v); want no move and %d pending",
				generation, moves, pending, err, wantPending)
		}
	}
}

func TestSealOfAnotherGenerationDoesNotCount(t *testing.T) {
	mirror := testregion.New(t, fsmtest.New(4, 1), "b")
	seal := mirror.Seal()
	for origin, want := range map[string]int64{seal.Origin: seal.Size, seal.Origin + "/2": 0} {
		if got, err := sealedSize(mirror.View(), origin); err != nil || got != want {
			t.Errorf("sealedSize(%q) = %d, %v; want %d", origin, got, err, want)
		}
	}
}
