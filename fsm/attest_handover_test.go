package fsm_test

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// TestHandover_BindsJoiningRegionToLocks: a new region votes only after it has taken over the locks of the others, and only
// for checkpoints that extend them.
func TestHandover_BindsJoiningRegionToLocks(t *testing.T) {
	fed := fsmtest.New(4, 3, fsmtest.Later(2), func(d *federation.Document) { d.Regions[0].Generation = 2 })
	o, fork := NewOrigin(t, fed, 40, 40, ""), NewOrigin(t, fed, 40, 5, "'")

	r := New(t, fed)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), nil), attestation.RefusedLocks)
	r.ApplyAttestation(fsm.EncodeTakeLocks(1, nil), attestation.RefusedDocument)
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(0, 10)}), "")
	wantLock(r, o.Head(10))

	if again := r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(10, 12)}), ""); !again.Repeated {
		t.Errorf("a second handover: %+v, want a repetition", again)
	}
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), nil), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, fork.Checkpoint(20), fork.ConsistencyPath(10, 20)), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, fork.Checkpoint(10), nil), attestation.RefusedOther)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(9), nil), attestation.RefusedSmaller)
	wantLock(r, o.Head(10))

	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(10), nil), "")
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(10, 20)), "")
	wantLock(r, o.Head(20))
}

// TestHandover_NeedsConsistencyProof: an origin whose move lacks a consistency proof stays pending. Other origins are not
// affected.
func TestHandover_NeedsConsistencyProof(t *testing.T) {
	r := New(t, fsmtest.New(4, 3))
	o, fork := NewOrigin(t, r.Fed, 40, 40, ""), NewOrigin(t, r.Fed, 40, 5, "'")
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(10), nil), "")
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	o.Fed = r.Fed

	for _, move := range []attestation.LockMove{fork.LockMove(10, 20), o.LockMove(0, 20), o.LockMove(9, 9), fork.LockMove(10, 10)} {
		r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{move}, "c"), "")
		r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(10, 20)), attestation.RefusedLocks)
		wantLock(r, o.Head(10))
	}
	r.ApplyAttestation(fsm.EncodeVote("d", 2, o.CheckpointBy("d", 20), nil), "")

	r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(10, 15)}, "c", "d"), "") // d is finished, and stays so
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(15, 20)), "")
	r.ApplyAttestation(fsm.EncodeVote("c", 2, o.CheckpointBy("c", 20), nil), attestation.RefusedLocks)
	r.ApplyAttestation(fsm.EncodeVote("d", 2, o.CheckpointBy("d", 30), o.ConsistencyPath(20, 30)), "")

	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil), "")
	r.ApplyAttestation(fsm.EncodeVote("c", 2, o.CheckpointBy("c", 20), nil), "")
	r.MustPassFsck()
}

// TestHandover_MustPrecedeCommit: the next handover relies on complete reports from the regions that committed.
func TestHandover_MustPrecedeCommit(t *testing.T) {
	r := New(t, fsmtest.New(4, 1, fsmtest.Later(2)))
	vote := federation.Vote{Version: 3, Round: 1, Digest: [32]byte{1}}
	tryCommit := func() bool {
		size := r.Size()
		r.Apply(fsm.EncodeDocumentStep(r.Now, &entry.DocumentStep{
			Step: entry.StepCommit, Version: 3, Round: 1, Digest: vote.Digest,
			Endorsements: Endorse(r.Fed, vote, "b", "c", "d"),
		}, nil))
		return r.Size() > size
	}
	if tryCommit() {
		t.Error("the region commits before it has taken over the locks")
	}

	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil, "b"), "")
	if !tryCommit() {
		t.Error("the region does not commit while an origin is pending")
	}
	r.MustPassFsck() // re-execution accepts the commit, although it knows nothing of the handover
}

// TestLock_SurvivesKeyChangeOfOrigin: a region that got new keys is still bound by what it signed before. Its former key signs
// nothing new, and nobody who stole it can accuse the region.
func TestLock_SurvivesKeyChangeOfOrigin(t *testing.T) {
	newKey, oldKey := fsmtest.Key("new log key"), fsmtest.New(4, 3).LogKeys["b"]
	fed := fsmtest.New(4, 3, fsmtest.Later(2), func(d *federation.Document) {
		d.Regions[0].Generation = 2 // it joined, and takes over what others are bound to
		d.SetKeys(&d.Regions[1], newKey.Public(), fsmtest.Key("new cosign key").Public())
	})
	o, fork := NewOrigin(t, fed, 40, 40, ""), NewOrigin(t, fed, 40, 5, "'")
	signedBy := func(key *pci.PrivateKey) { fed.LogKeys["b"] = key }

	signedBy(oldKey)
	r := New(t, fed)
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(0, 8)}), "")
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(8, 20)), attestation.RefusedNote)
	r.ApplyAttestation(fsm.EncodeEvidence("b", o.Evidence(fork, 10, 20)), attestation.RefusedNoEvidence)
	signedBy(newKey)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, fork.Checkpoint(20), fork.ConsistencyPath(8, 20)), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(8, 20)), "")
	r.ApplyAttestation(fsm.EncodeEvidence("b", o.Evidence(fork, 10, 20)), "")
	r.MustPassFsck()
}
