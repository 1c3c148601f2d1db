package attestation_test

import (
	"bytes"
	"fmt"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

func TestLock_KeepsLatestVotes(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := fsmrig.NewOrigin(t, fed, 20, 20, "")
	r := fsmrig.New(t, fed)
	from := int64(0)
	for size := int64(1); size <= attestation.LockVotesMax+1; size++ {
		r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(size), o.ConsistencyPath(from, size)), "")
		from = size
		l := r.Lock("b")
		if want := min(size, attestation.LockVotesMax); int64(len(l.Votes)) != want || !bytes.Equal(l.Votes[want-1], o.Checkpoint(size)) || l.Head.Size != size {
			t.Fatalf("after %d votes %d notes are kept, the last of size %d", size, len(l.Votes), l.Head.Size)
		}
	}
}

func TestLock_AdvancesOnlyWithConsistencyProof(t *testing.T) {
	r, ours, fork := newRigLockedAt20(t)
	toSelf := ours.LockMove(0, 30)
	toSelf.Origin = "a"

	r.ApplyAttestation(fsm.EncodeAdvanceLock(1, fork.LockMove(20, 30)), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeAdvanceLock(1, ours.LockMove(0, 30)), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeAdvanceLock(1, ours.LockMove(10, 10)), attestation.RefusedSmaller)
	r.ApplyAttestation(fsm.EncodeAdvanceLock(2, ours.LockMove(20, 30)), attestation.RefusedDocument)
	r.ApplyAttestation(fsm.EncodeAdvanceLock(1, toSelf), attestation.RefusedOrigin)
	wantLock(r, ours.Head(20))

	r.ApplyAttestation(fsm.EncodeAdvanceLock(1, ours.LockMove(20, 30)), "")
	wantLock(r, ours.Head(30))
	if votes := r.Lock("b").Votes; len(votes) != 1 {
		t.Errorf("the region may cosign %d checkpoints, want only the one that it voted for", len(votes))
	}
	r.ApplyAttestation(fsm.EncodeVote("b", 1, ours.Checkpoint(25), ours.ConsistencyPath(20, 25)), attestation.RefusedSmaller)
}

// TestLock_SurvivesKeyChangeOfOrigin: a region that got new keys is still bound by what it signed before. Its former
// key signs nothing new, and nobody who stole it can accuse the region.
func TestLock_SurvivesKeyChangeOfOrigin(t *testing.T) {
	newKey, oldKey := fsmtest.Key("new log key"), fsmtest.New(4, 3).LogKeys["b"]
	fed := fsmtest.New(4, 3, fsmtest.Later(2), func(d *federation.Document) {
		d.Regions[0].Generation = 2 // it joined, and takes over what others are bound to
		d.SetKeys(&d.Regions[1], newKey.Public(), fsmtest.Key("new cosign key").Public())
	})
	o, fork := fsmrig.NewOrigin(t, fed, 40, 40, ""), fsmrig.NewOrigin(t, fed, 40, 5, "'")
	signedBy := func(key *pci.PrivateKey) { fed.LogKeys["b"] = key }

	signedBy(oldKey)
	r := fsmrig.New(t, fed)
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(0, 8)}), "")
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(8, 20)), attestation.RefusedNote)
	r.ApplyAttestation(fsm.EncodeEvidence("b", o.Evidence(fork, 10, 20)), attestation.RefusedNoEvidence)
	signedBy(newKey)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, fork.Checkpoint(20), fork.ConsistencyPath(8, 20)), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(8, 20)), "")
	r.ApplyAttestation(fsm.EncodeEvidence("b", o.Evidence(fork, 10, 20)), "")
	r.MustPassFsck()
}

// TestLock_RestartsAtKeptEntries: it does not matter which checkpoints the region had voted for.
func TestLock_RestartsAtKeptEntries(t *testing.T) {
	for _, keeps := range [][]int64{{30}, {15}, {6}, {30, 19}, {10, 31}} {
		r, ours, fork := newRigLockedAt20(t)
		for _, size := range keeps {
			next := readmissionDocument(r, ours.Head(size))
			if !r.ApplyDecision(next) {
				t.Fatal("the document was not adopted")
			}

			version := next.Document.Version
			next.LogKeys["b"] = fsmtest.Key(fmt.Sprint("b signs in ", version))
			next.Cosign["b"] = fsmtest.Key(fmt.Sprint("b votes in ", version))
			ours.Fed, fork.Fed = next, next
			r.ApplyAttestation(fsm.EncodeTakeLocks(version, nil), "")
			wantLock(r, ours.Head(size))
		}

		version, kept := r.Fed.Document.Version, keeps[len(keeps)-1]
		r.SubmitExpect(pci.RejectStateMismatch, confirmProof(r, ours.Head(kept), ours.Head(kept-1)))
		r.ApplyAttestation(fsm.EncodeVote("b", version, fork.Checkpoint(35), nil), attestation.RefusedConsistency)
		r.ApplyAttestation(fsm.EncodeVote("b", version, fork.Checkpoint(35), fork.ConsistencyPath(kept, 35)), attestation.RefusedConsistency)
		r.ApplyAttestation(fsm.EncodeVote("b", version, ours.Checkpoint(35), ours.ConsistencyPath(kept, 35)), "")
	}
}

func TestReadmission_NeedsConsistencyProof(t *testing.T) {
	_, ours, fork := newRigLockedAt20(t)
	for _, c := range []struct {
		name  string
		keeps checkpoint.TreeHead
		proof tlog.TreeProof
		want  bool
	}{
		{"keeps the lock", ours.Head(20), nil, true},
		{"keeps less", ours.Head(10), ours.ConsistencyPath(10, 20), true},
		{"keeps more", ours.Head(30), ours.ConsistencyPath(20, 30), true},
		{"keeps less, without a proof", ours.Head(10), nil, false},
		{"keeps more, without a proof", ours.Head(30), nil, false},
		{"keeps less of a fork", fork.Head(10), fork.ConsistencyPath(10, 20), false},
		{"keeps as much of a fork", fork.Head(20), nil, false},
		{"keeps more of a fork", fork.Head(30), fork.ConsistencyPath(20, 30), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, ours, _ := newRigLockedAt20(t)
			next := readmissionDocument(r, c.keeps)
			approveLoss(r, next, 20, "a-operator")
			if got := r.ApplyPrepare(next, 1, c.proof); got != c.want {
				t.Fatalf("the region prepares the document: %v, want %v", got, c.want)
			}

			// Otherwise the old generation could get a certificate that nobody has compared with the kept entries.
			var refusal attestation.Refusal
			if c.want {
				refusal = attestation.RefusedFrozen
			}
			r.ApplyAttestation(fsm.EncodeVote("b", 1, ours.Checkpoint(35), ours.ConsistencyPath(20, 35)), refusal)
			r.MustPassFsck()
		})
	}
}

// approveLoss lets an operator and cosigners approve a readmission that drops entries up to a size.
func approveLoss(r *fsmrig.Rig, next *fsmtest.Federation, dropsUpTo int64, operator string, cosigners ...pci.Signer) {
	r.T.Helper()
	r.Now += 600_000 // a new sender repeats the nonces of the last one

	data := next.Adopts()
	data[entry.FieldDropsUpTo] = dropsUpTo
	if len(cosigners) > 0 {
		signed := &federation.Cosigners{AtMillis: r.Now}
		if err := r.Fed.Document.Cosign("a", action.FederationApprove, data, signed, cosigners...); err != nil {
			r.T.Fatal(err)
		}
	}

	proof := r.Fed.Keyholder(fsmtest.Key(operator), r.Now).Sign(action.FederationApprove, data, "")
	if rec := r.SubmitWithDocument(proof, next.Document.Canonical()); !rec.Accepted() {
		r.T.Fatalf("approve: %v %s", rec.Code, rec.Message())
	}
}

func TestReadmission_DropsOnlyWhatOwnOperatorsAccepted(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 3, fsmtest.TwoOperators))
	ours := fsmrig.NewOrigin(t, r.Fed, 40, 40, "")
	r.ApplyAttestation(fsm.EncodeVote("b", 1, ours.Checkpoint(20), nil), "")
	next := readmissionDocument(r, ours.Head(10))

	if r.ApplyPrepare(next, 1, ours.ConsistencyPath(10, 20)) {
		t.Fatal("the region gives up its votes without any approval")
	}

	// The origin signs more entries before the readmission is decided.
	eve := fsmtest.Key("a-eve")
	approveLoss(r, next, 20, "a-bob", eve)
	r.ApplyAttestation(fsm.EncodeVote("b", 1, ours.Checkpoint(21), ours.ConsistencyPath(20, 21)), "")
	if r.ApplyPrepare(next, 1, ours.ConsistencyPath(10, 21)) {
		t.Fatal("the region gives up a vote that came after the approvals")
	}

	approveLoss(r, readmissionDocument(r, ours.Head(9)), 21, "a-bob", eve)
	if r.ApplyPrepare(next, 1, ours.ConsistencyPath(10, 21)) {
		t.Fatal("the limit in the approval of another document counts")
	}

	approveLoss(r, next, 21, "a-bob", eve)
	if !r.ApplyPrepare(next, 1, ours.ConsistencyPath(10, 21)) {
		t.Error("the region does not prepare a readmission whose loss its operators have accepted")
	}
	r.MustPassFsck()
}

// TestReadmission_FreezesLockUntilNextAdoption: an earlier quorum can still decide the readmission after the region has
// prepared something else.
func TestReadmission_FreezesLockUntilNextAdoption(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	other := r.Fed.Next(fsmtest.Stricter)
	if !r.ApplyPrepare(readmissionDocument(r, ours.Head(20)), 1, nil) || !r.ApplyPrepare(other, 2, nil) {
		t.Fatal("the region does not prepare")
	}

	r.ApplyAttestation(fsm.EncodeAdvanceLock(1, ours.LockMove(20, 22)), "")
	r.SubmitExpect(pci.Success, confirmProof(r, ours.Head(22), ours.Head(25)))
	r.ApplyAttestation(fsm.EncodeVote("b", 1, ours.Checkpoint(30), ours.ConsistencyPath(25, 30)), attestation.RefusedFrozen)

	r.ApplyDecision(other)
	ours.Fed = other
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil), "")
	r.ApplyAttestation(fsm.EncodeVote("b", 2, ours.Checkpoint(30), ours.ConsistencyPath(25, 30)), "")
}

// TestReadmission_WaitsForPendingOrigin: until the handover ends, the lock may not extend all certificates.
func TestReadmission_WaitsForPendingOrigin(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	next := readmissionDocument(r, ours.Head(20))
	if r.ApplyPrepare(next, 1, nil) {
		t.Fatal("the region prepares a readmission before the handover")
	}

	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil, "b"), "")
	if r.ApplyPrepare(next, 1, nil) {
		t.Fatal("the region prepares the readmission of a pending origin")
	}

	r.SubmitExpect(pci.Success, confirmProof(r, ours.Head(20), ours.Head(20)))
	if !r.ApplyPrepare(next, 1, nil) {
		t.Error("the region does not prepare after its operators have confirmed the lock")
	}
}

func TestReadmission_PrepareNeedsAttachedDocument(t *testing.T) {
	r, _, fork := newRigLockedAt20(t)
	forged := readmissionDocument(r, fork.Head(20)).Document
	step := &entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 1, Digest: forged.Digest()}

	size := r.Size()
	for _, attached := range [][]byte{nil, r.Fed.Next(fsmtest.Stricter).Document.Canonical()} {
		if r.Apply(fsm.EncodeDocumentStep(r.Now, step, attached)); r.Size() > size {
			t.Fatalf("the region prepares a readmission with %d bytes of another document", len(attached))
		}
	}
}

// TestReadmission_RegionOnForkFollowsQuorum: the regions that committed to the readmission need it for the next round.
func TestReadmission_RegionOnForkFollowsQuorum(t *testing.T) {
	r, _, fork := newRigLockedAt20(t)
	digest := readmissionDocument(r, fork.Head(20)).Document.Digest()
	tryPrepare := func(seen int64, signers ...string) bool {
		signatures := fsmrig.Endorse(r.Fed, federation.Vote{Version: 2, Round: seen, Digest: digest}, signers...)
		step := &entry.DocumentStep{
			Step: entry.StepPrepare, Version: 2, Round: 2, Digest: digest, Seen: seen, Endorsements: signatures,
		}

		size := r.Size()
		r.Apply(fsm.EncodeDocumentStep(r.Now, step, nil))
		return r.Size() > size
	}

	if tryPrepare(1, "b", "c") || tryPrepare(2, "b", "c", "d") {
		t.Error("the region prepares without a quorum of an earlier round")
	}
	if !tryPrepare(1, "b", "c", "d") {
		t.Error("the region does not prepare what a quorum has prepared")
	}
	r.MustPassFsck()
}
