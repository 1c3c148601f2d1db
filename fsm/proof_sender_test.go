package fsm_test

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

func TestTheOnlyRegionOfAChildAnnouncesNewKeysWithoutTheOldOnes(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c := r.child("alone", 1)
	next, adoption := c.adoption(rekeyed("a"))
	data, err := entry.AdoptChildData("a", c.Name, adoption)
	if err != nil {
		t.Fatal(err)
	}

	sender := c.as("a")
	sender.Key = fsmtest.Key("unlisted")
	if rec := r.want(pci.Success, sender.Sign(action.ChildAdopt, data, "")); !rec.HasEntry {
		t.Errorf("adopting document %d with an unlisted key made no entry, want one", next.Document.Version)
	}
}

func TestTheRecoveryKeyIsToldWhatItMaySign(t *testing.T) {
	h := newGatehouse(t, withRecoveryKeyOfA)
	h.turnedAway(h.operates(action.SessionOpen, open("s"), "a-recovery"), "the recovery key of region")
}

func TestALeadershipTransferIsNotReportedAsAChangeOfVoters(t *testing.T) {
	for op, transfers := range map[string]bool{action.VoterTransfer: true, action.VoterRemove: false} {
		r := newRig(t, fsmtest.New(1, 3))
		target := federation.Key(r.fed.Nodes["a"][2].Public())
		proof := r.byOperator(action.RegionVoter, map[string]any{"region": "a", "op": op, "node": target.String()})

		res := r.apply(fsm.EncodeProofs(r.now, [][]byte{proof.Canonical()}))
		toTarget := res.Transfer != nil && *res.Transfer == target
		if toTarget != transfers || res.VotersChanged == transfers {
			t.Errorf("%s: transfer to the node: %t, voters changed: %t; want %t and %t",
				op, toTarget, res.VotersChanged, transfers, !transfers)
		}
	}
}
