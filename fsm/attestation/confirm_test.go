package attestation_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestConfirm_ReplacesLock(t *testing.T) {
	r, ours, fork := newRigLockedAt20(t)
	set := func(field, value string) func(map[string]any) {
		return func(data map[string]any) { data[field] = value }
	}

	size := r.Size()
	r.SubmitExpect(pci.RejectStateMismatch, confirmProof(r, ours.Head(19), fork.Head(30)))
	r.SubmitExpect(pci.RejectStateMismatch, confirmProof(r, fork.Head(20), fork.Head(30)))
	r.SubmitExpect(pci.RejectStateMismatch, confirmProof(r, ours.Head(20), fork.Head(30), set("document", fmt.Sprintf("%064d", 1))))
	r.SubmitExpect(pci.RejectStateMismatch, confirmProof(r, checkpoint.TreeHead{}, fork.Head(30), set("origin", "a")))
	r.SubmitExpect(pci.RejectStateMismatch, confirmProof(r, checkpoint.TreeHead{}, fork.Head(30), set("origin", "unknown")))
	r.SubmitExpect(pci.RejectSchema, confirmProof(r, ours.Head(20), checkpoint.TreeHead{}))
	if r.Size() != size {
		t.Errorf("the denials made %d entries, which a replay without locks cannot repeat", r.Size()-size)
	}
	wantLock(r, ours.Head(20))

	r.SubmitExpect(pci.Success, confirmProof(r, ours.Head(20), fork.Head(30)))
	wantLock(r, fork.Head(30))
	if votes := r.Lock("b").Votes; len(votes) > 0 {
		t.Errorf("the region may still cosign %d checkpoints of the old ledger", len(votes))
	}
	r.ApplyAttestation(fsm.EncodeVote("b", 1, ours.Checkpoint(35), ours.ConsistencyPath(30, 35)), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeVote("b", 1, fork.Checkpoint(35), fork.ConsistencyPath(30, 35)), "")
}

func TestConfirm_RecordsState(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	state := checkpoint.StateID{Head: ours.Head(10), State: [32]byte{1}}
	confirmStateProof := func(text string, without ...string) *pci.Envelope {
		return confirmProof(r, ours.Head(20), ours.Head(30), func(data map[string]any) {
			data["state"] = text
			for _, field := range without {
				delete(data, field)
			}
		})
	}

	r.SubmitExpect(pci.RejectSchema, confirmStateProof(state.String()))
	for _, malformed := range []string{"", ours.Head(10).String(), state.String() + "0", fmt.Sprintf(":%064d", 1)} {
		r.SubmitExpect(pci.RejectSchema, confirmStateProof(malformed, "replaces", "checkpoint"))
	}

	r.SubmitExpect(pci.Success, confirmStateProof(state.String(), "replaces", "checkpoint"))
	wantLock(r, ours.Head(20))

	got, err := fsm.Query(r.Machine, func(v *fsm.View) (checkpoint.StateID, error) { return v.Attestation().ConfirmedState("b") })
	if err != nil || got != state {
		t.Errorf("the confirmed state is %q (%v), want %q", got, err, state)
	}
}

func TestConfirm_LeavesOtherOriginsPending(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil, "b", "c"), "")
	r.SubmitExpect(pci.Success, confirmProof(r, ours.Head(20), ours.Head(20)))

	if got, err := r.View().Attestation().PendingOrigins(); err != nil || !slices.Equal(got, []string{"c"}) {
		t.Errorf("after a confirmation for region b, %q are pending (%v), want only c", got, err)
	}
}
