package amend_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Otherwise the region could never vote on another document.
func TestHandoverEndsAlthoughAllOriginsArePending(t *testing.T) {
	c := newCluster(t, 4)
	for name, region := range c.regions {
		ownFork := checkpoint.TreeHead{Size: 1, Root: [32]byte{name[0]}}
		for origin := range c.regions {
			region.Apply(fsm.EncodeAdvanceLock(1, attestation.LockMove{Origin: origin, To: ownFork}))
		}
	}
	c.change(fsmtest.Stricter)

	want := []string{"b", "c", "d"}
	if got, err := c.regions["a"].View().Attestation().PendingOrigins(); err != nil || !slices.Equal(got, want) {
		t.Errorf("after a handover of contradicting locks, %q are pending (%v), want %q", got, err, want)
	}
}

func TestTheOnlyLedgerThatContinuesNeedsNoReports(t *testing.T) {
	a := newCluster(t, 2).regions["a"]
	a.Adopt(func(d *federation.Document) {
		b := &d.Regions[1]
		b.Generation = d.Version
		b.LogKey = fsmtest.Key("new log key").Public()
		b.CosignKey = fsmtest.Key("new cosign key").Public()
	})
	a.driver.Poll(t.Context(), a)

	if taken, err := a.View().Attestation().LocksTakenOn("b"); err != nil || !taken || a.commands != 1 {
		t.Errorf("after %d commands, region a may vote for the new region b: %t (%v); want true after one",
			a.commands, taken, err)
	}
}

func TestRegionWithStolenKeysProposesNoReport(t *testing.T) {
	a := newCluster(t, 4).regions["a"]
	a.Adopt(fsmtest.Stricter)
	note := func(root byte) []byte { return checkpoint.OriginNote(a.Fed.Certificate("a", 1, [32]byte{root}, a.Now)) }
	evidence, err := checkpoint.Contradiction(note(1), note(2)).Marshal()
	if err != nil {
		t.Fatal(err)
	}
	a.Apply(fsm.EncodeEvidence("a", evidence))

	a.driver.Poll(t.Context(), a)
	if a.commands != 0 {
		t.Errorf("with evidence against itself, the region proposed %d commands, want none", a.commands)
	}
}
