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

func TestAdopt_SingleRegionMayUseUnlistedKey(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("alone", 1)
	next, adoption := c.NextAdoption(RekeyRegion("a"))
	data, err := entry.AdoptChildData("a", c.Name, adoption)
	if err != nil {
		t.Fatal(err)
	}

	sender := c.Signer("a")
	sender.Key = fsmtest.Key("unlisted")
	if rec := r.SubmitExpect(pci.Success, sender.Sign(action.ChildAdopt, data, "")); !rec.HasEntry {
		t.Errorf("adopting document %d with an unlisted key made no entry, want one", next.Document.Version)
	}
}

func TestApplyProof_ExplainsLimitsOfRecoveryKey(t *testing.T) {
	r := NewAccessRig(t, WithRecoveryKey)
	r.MustDenyWithoutEntry(r.OperatorProofBy(action.SessionOpen, OpenData("s"), "a-recovery"), "the recovery key of region")
}

func TestApplyProof_ReportsTransferSeparatelyFromVoterChange(t *testing.T) {
	for op, transfers := range map[string]bool{action.VoterTransfer: true, action.VoterRemove: false} {
		r := New(t, fsmtest.New(1, 3))
		target := federation.Key(r.Fed.Nodes["a"][2].Public())
		proof := r.OperatorProof(action.RegionVoter, map[string]any{"region": "a", "op": op, "node": target.String()})

		res := r.Apply(fsm.EncodeProofs(r.Now, [][]byte{proof.Canonical()}))
		toTarget := res.Transfer != nil && *res.Transfer == target
		if toTarget != transfers || res.VotersChanged == transfers {
			t.Errorf("%s: transfer to the node: %t, voters changed: %t; want %t and %t",
				op, toTarget, res.VotersChanged, transfers, !transfers)
		}
	}
}
