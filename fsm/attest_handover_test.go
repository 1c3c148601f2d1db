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

// TestRegionThatJoinsIsBoundByOthers: a new region votes only after it has taken over the locks of the others, and only
// for checkpoints that extend them.
func TestRegionThatJoinsIsBoundByOthers(t *testing.T) {
	fed := fsmtest.New(4, 3, fsmtest.Later(2), func(d *federation.Document) { d.Regions[0].Generation = 2 })
	o, fork := newOrigin(t, fed, 40, 40, ""), newOrigin(t, fed, 40, 5, "'")

	r := newRig(t, fed)
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil), attestation.RefusedLocks)
	r.attest(fsm.EncodeTakeLocks(1, nil), attestation.RefusedDocument)
	r.attest(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.move(0, 10)}), "")
	r.wantLock(o.head(10))

	if again := r.attest(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.move(10, 12)}), ""); !again.Repeated {
		t.Errorf("a second handover: %+v, want a repetition", again)
	}
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil), attestation.RefusedConsistency)
	r.attest(fsm.EncodeVote("b", 2, fork.at(20), fork.proof(10, 20)), attestation.RefusedConsistency)
	r.attest(fsm.EncodeVote("b", 2, fork.at(10), nil), attestation.RefusedOther)
	r.attest(fsm.EncodeVote("b", 2, o.at(9), nil), attestation.RefusedSmaller)
	r.wantLock(o.head(10))

	r.attest(fsm.EncodeVote("b", 2, o.at(10), nil), "")
	r.attest(fsm.EncodeVote("b", 2, o.at(20), o.proof(10, 20)), "")
	r.wantLock(o.head(20))
}

// TestHandoverNeedsAProof: an origin whose move lacks a consistency proof stays pending. Other origins are not
// affected.
func TestHandoverNeedsAProof(t *testing.T) {
	r := newRig(t, fsmtest.New(4, 3))
	o, fork := newOrigin(t, r.fed, 40, 40, ""), newOrigin(t, r.fed, 40, 5, "'")
	r.attest(fsm.EncodeVote("b", 1, o.at(10), nil), "")
	r.decided(r.fed.Next(fsmtest.Stricter))
	o.fed = r.fed

	for _, move := range []attestation.LockMove{fork.move(10, 20), o.move(0, 20), o.move(9, 9), fork.move(10, 10)} {
		r.attest(fsm.EncodeTakeLocks(2, []attestation.LockMove{move}, "c"), "")
		r.attest(fsm.EncodeVote("b", 2, o.at(20), o.proof(10, 20)), attestation.RefusedLocks)
		r.wantLock(o.head(10))
	}
	r.attest(fsm.EncodeVote("d", 2, o.atBy("d", 20), nil), "")

	r.attest(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.move(10, 15)}, "c", "d"), "") // d is finished, and stays so
	r.attest(fsm.EncodeVote("b", 2, o.at(20), o.proof(15, 20)), "")
	r.attest(fsm.EncodeVote("c", 2, o.atBy("c", 20), nil), attestation.RefusedLocks)
	r.attest(fsm.EncodeVote("d", 2, o.atBy("d", 30), o.proof(20, 30)), "")

	r.attest(fsm.EncodeTakeLocks(2, nil), "")
	r.attest(fsm.EncodeVote("c", 2, o.atBy("c", 20), nil), "")
	r.checked()
}

// TestCommitWaitsForTheHandover: the next handover relies on complete reports from the regions that committed.
func TestCommitWaitsForTheHandover(t *testing.T) {
	r := newRig(t, fsmtest.New(4, 1, fsmtest.Later(2)))
	vote := federation.Vote{Version: 3, Round: 1, Digest: [32]byte{1}}
	commits := func() bool {
		size := r.size()
		r.apply(fsm.EncodeDocumentStep(r.now, &entry.DocumentStep{
			Step: entry.StepCommit, Version: 3, Round: 1, Digest: vote.Digest,
			Endorsements: endorse(r.fed, vote, "b", "c", "d"),
		}, nil))
		return r.size() > size
	}
	if commits() {
		t.Error("the region commits before it has taken over the locks")
	}

	r.attest(fsm.EncodeTakeLocks(2, nil, "b"), "")
	if !commits() {
		t.Error("the region does not commit while an origin is pending")
	}
	r.checked() // re-execution accepts the commit, although it knows nothing of the handover
}

// TestNewKeysKeepTheLedger: a region that got new keys is still bound by what it signed before. Its former key signs
// nothing new, and nobody who stole it can accuse the region.
func TestNewKeysKeepTheLedger(t *testing.T) {
	now, then := fsmtest.Key("new log key"), fsmtest.New(4, 3).LogKeys["b"]
	fed := fsmtest.New(4, 3, fsmtest.Later(2), func(d *federation.Document) {
		d.Regions[0].Generation = 2 // it joined, and takes over what others are bound to
		d.SetKeys(&d.Regions[1], now.Public(), fsmtest.Key("new cosign key").Public())
	})
	o, fork := newOrigin(t, fed, 40, 40, ""), newOrigin(t, fed, 40, 5, "'")
	signedBy := func(key *pci.PrivateKey) { fed.LogKeys["b"] = key }

	signedBy(then)
	r := newRig(t, fed)
	r.attest(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.move(0, 8)}), "")
	r.attest(fsm.EncodeVote("b", 2, o.at(20), o.proof(8, 20)), attestation.RefusedNote)
	r.attest(fsm.EncodeEvidence("b", o.evidence(fork, 10, 20)), attestation.RefusedNoEvidence)
	signedBy(now)
	r.attest(fsm.EncodeVote("b", 2, fork.at(20), fork.proof(8, 20)), attestation.RefusedConsistency)
	r.attest(fsm.EncodeVote("b", 2, o.at(20), o.proof(8, 20)), "")
	r.attest(fsm.EncodeEvidence("b", o.evidence(fork, 10, 20)), "")
	r.checked()
}
