package fsm_test

import (
	"bytes"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

// TestRegionThatJoinsIsBoundByOthers: a new region votes only after it has taken over the locks of the others, and only
// for checkpoints that extend them.
func TestRegionThatJoinsIsBoundByOthers(t *testing.T) {
	fed := fsmtest.New(4, 3, fsmtest.Later(2), func(d *federation.Document) { d.Regions[0].Generation = 2 })
	o, fork := newOrigin(t, fed, 40, 40, ""), newOrigin(t, fed, 40, 5, "'")
	before := func(c *checkpoint.Checkpoint) { c.Document, c.DocumentDigest = 1, fed.Document.Previous }
	invented := o.at(30, before)
	invented[len(invented)-5]++ // in the signature

	r := newRig(t, fed)
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil), fsm.RefusedLocks)
	r.attest(fsm.EncodeTakeLocks(1, nil), fsm.RefusedDocument)
	r.attest(fsm.EncodeTakeLocks(2, [][]byte{o.at(10, before), o.at(8, before), o.at(10, before), invented, []byte("no note")}), "")
	if l := r.lock("b"); len(l.Taken) != 2 || len(l.Notes) != 0 {
		t.Fatalf("took over %d checkpoints: %s", len(l.Taken), l.Taken)
	}
	if again := r.attest(fsm.EncodeTakeLocks(2, [][]byte{o.at(12, before)}), ""); !again.Repeated || len(r.lock("b").Taken) != 2 {
		t.Errorf("taken over twice: %+v", again)
	}
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil), fsm.RefusedTaken)
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil, o.proof(10, 20)), fsm.RefusedTaken)
	r.attest(fsm.EncodeVote("b", 2, fork.at(20), nil, fork.proof(10, 20), fork.proof(8, 20)), fsm.RefusedTaken)
	r.attest(fsm.EncodeVote("b", 2, o.at(9), nil, nil, o.proof(8, 9)), fsm.RefusedTaken)
	r.checked()
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil, o.proof(10, 20), o.proof(8, 20)), "")
	if l := r.lock("b"); len(l.Taken) != 0 || l.Last.Size != 20 {
		t.Errorf("after the vote: %+v", l)
	}
	r.attest(fsm.EncodeVote("b", 2, o.at(30), o.proof(20, 30)), "")
	r.checked()

	// Locks on two forks of a ledger never go away.
	r = newRig(t, fed)
	r.attest(fsm.EncodeTakeLocks(2, [][]byte{o.at(10, before), fork.at(10, before)}), "")
	for _, l := range []*origin{o, fork} {
		r.attest(fsm.EncodeVote("b", 2, l.at(20), nil, l.proof(10, 20), l.proof(10, 20)), fsm.RefusedTaken)
	}
}

// TestNoLockIsDroppedForTheLimit: an origin with too many locks gets no votes until a later command has few enough.
// Other origins are not affected.
func TestNoLockIsDroppedForTheLimit(t *testing.T) {
	fed := fsmtest.New(4, 3, fsmtest.Later(2))
	o := newOrigin(t, fed, 40, 40, "")
	var notes [][]byte
	var proofs []tlog.TreeProof
	for size := range int64(fsm.LocksTakenMax + 1) {
		notes, proofs = append(notes, o.at(1+size)), append(proofs, o.proof(1+size, 20))
	}
	r := newRig(t, fed)
	r.attest(fsm.EncodeTakeLocks(2, notes, "c"), "")
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil, proofs[:fsm.LocksTakenMax]...), fsm.RefusedLocks)
	r.attest(fsm.EncodeVote("c", 2, o.atBy("c", 20), nil), fsm.RefusedLocks)
	r.attest(fsm.EncodeVote("d", 2, o.atBy("d", 20), nil), "")
	r.checked()

	r.attest(fsm.EncodeTakeLocks(2, append(notes[1:], o.atBy("d", 35)), "c", "d"), "") // d is finished, and stays so
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil, proofs[1:]...), "")
	r.attest(fsm.EncodeVote("c", 2, o.atBy("c", 20), nil), fsm.RefusedLocks)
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
		r.apply(fsm.EncodeDocumentStep(r.now, &fsm.DocumentStep{
			Step: fsm.StepCommit, Version: 3, Round: 1, Digest: vote.Digest,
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
	before := func(c *checkpoint.Checkpoint) { c.Document, c.DocumentDigest = 1, fed.Document.Previous }
	signedBy := func(key *pci.PrivateKey) { fed.LogKeys["b"] = key }

	signedBy(now)
	late := o.at(9, before)
	signedBy(then)
	early, old := o.at(8, before), o.at(20)
	r := newRig(t, fed)
	r.attest(fsm.EncodeTakeLocks(2, [][]byte{late, early, old}), "")
	if l := r.lock("b"); len(l.Taken) != 1 || !bytes.Equal(l.Taken[0], early) {
		t.Fatalf("took over %d checkpoints, want the one that the former key signed in its time: %s",
			len(l.Taken), l.Taken)
	}
	r.checked()
	r.attest(fsm.EncodeVote("b", 2, old, nil, o.proof(8, 20)), fsm.RefusedNote)
	r.attest(fsm.EncodeEvidence("b", o.evidence(fork, 10, 20)), fsm.RefusedNoEvidence)
	signedBy(now)
	r.attest(fsm.EncodeVote("b", 2, fork.at(20), nil, fork.proof(8, 20)), fsm.RefusedTaken)
	r.attest(fsm.EncodeVote("b", 2, o.at(20), nil, o.proof(8, 20)), "")
	r.attest(fsm.EncodeEvidence("b", o.evidence(fork, 10, 20)), "")
	r.checked()
}
