package attestation_test

import (
	"bytes"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestVote_MustExtendLock(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := fsmrig.NewOrigin(t, fed, 40, 40, "")
	fork := fsmrig.NewOrigin(t, fed, 40, 5, "'")
	alteredAt20 := func(f func(*checkpoint.Checkpoint)) []byte { return o.Checkpoint(20, f) }
	for _, c := range []struct {
		name string
		data []byte
		want attestation.Refusal
	}{
		{"extension", fsm.EncodeVote("b", 1, o.Checkpoint(20), o.ConsistencyPath(10, 20)), ""},
		{"no proof", fsm.EncodeVote("b", 1, o.Checkpoint(20), nil), attestation.RefusedConsistency},
		{"proof from elsewhere", fsm.EncodeVote("b", 1, o.Checkpoint(20), o.ConsistencyPath(9, 20)), attestation.RefusedConsistency},
		{
			"proof too long", fsm.EncodeVote("b", 1, o.Checkpoint(20), make(tlog.TreeProof, checkpoint.ProofHashesMax+1)),
			attestation.RefusedConsistency,
		},
		{"history rewritten", fsm.EncodeVote("b", 1, fork.Checkpoint(20), fork.ConsistencyPath(10, 20)), attestation.RefusedConsistency},
		{"smaller", fsm.EncodeVote("b", 1, o.Checkpoint(9), nil), attestation.RefusedSmaller},
		{"equal size, other root", fsm.EncodeVote("b", 1, fork.Checkpoint(10), nil), attestation.RefusedOther},
		{
			"equal size, other state",
			fsm.EncodeVote("b", 1, o.Checkpoint(10, func(c *checkpoint.Checkpoint) { c.State[0]++ }), nil), attestation.RefusedOther,
		},
		{
			"equal size, other time",
			fsm.EncodeVote("b", 1, o.Checkpoint(10, func(c *checkpoint.Checkpoint) { c.TimeMillis++ }), nil), attestation.RefusedOther,
		},
		{
			"time goes back",
			fsm.EncodeVote("b", 1, alteredAt20(func(c *checkpoint.Checkpoint) { c.TimeMillis = fsmrig.Start + 9 }), o.ConsistencyPath(10, 20)),
			attestation.RefusedTime,
		},
		{
			"time stands still",
			fsm.EncodeVote("b", 1, alteredAt20(func(c *checkpoint.Checkpoint) { c.TimeMillis = fsmrig.Start + 10 }), o.ConsistencyPath(10, 20)),
			"",
		},
		{"older document in the command", fsm.EncodeVote("b", 0, o.Checkpoint(20), o.ConsistencyPath(10, 20)), attestation.RefusedDocument},
		{
			"newer document in the body",
			fsm.EncodeVote("b", 1, alteredAt20(func(c *checkpoint.Checkpoint) { c.Document++ }), o.ConsistencyPath(10, 20)),
			attestation.RefusedDocument,
		},
		{
			"other document in the body",
			fsm.EncodeVote("b", 1, alteredAt20(func(c *checkpoint.Checkpoint) { c.DocumentDigest[0]++ }), o.ConsistencyPath(10, 20)),
			attestation.RefusedDocument,
		},
		{"own region", fsm.EncodeVote("a", 1, o.Checkpoint(20), o.ConsistencyPath(10, 20)), attestation.RefusedOrigin},
		{"unknown region", fsm.EncodeVote("z", 1, o.Checkpoint(20), o.ConsistencyPath(10, 20)), attestation.RefusedOrigin},
		{"body of another region", fsm.EncodeVote("c", 1, o.Checkpoint(20), o.ConsistencyPath(10, 20)), attestation.RefusedNote},
		{
			"signed by another",
			fsm.EncodeVote("b", 1, bytes.Replace(o.Checkpoint(20), []byte("\n20\n"), []byte("\n21\n"), 1), o.ConsistencyPath(10, 20)),
			attestation.RefusedNote,
		},
		{
			"forged signature",
			fsm.EncodeVote("b", 1, fsmtest.ForgeNote(o.Checkpoint(20)), o.ConsistencyPath(10, 20)), attestation.RefusedNote,
		},
		{"no note", fsm.EncodeVote("b", 1, nil, nil), attestation.RefusedNote},
	} {
		r := fsmrig.New(t, fed)
		r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(10), nil), "")
		r.ApplyAttestation(c.data, c.want)
		size := int64(10)
		if c.want == "" {
			size = 20
		}
		if l := r.Lock("b"); l.Head.Size != size {
			t.Errorf("%s: bound to %d entries, want %d", c.name, l.Head.Size, size)
		}
	}
}

func TestVote_WithoutLockOrGenesis(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := fsmrig.NewOrigin(t, fed, 20, 20, "")
	r := fsmrig.New(t, fed)
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(7), o.ConsistencyPath(3, 7)), attestation.RefusedConsistency) // there is nothing that a proof could lead from
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(7), nil), "")
	empty := &fsmrig.Rig{T: t, Fed: fed, Store: store.NewMemory()}
	empty.OpenMachine()
	empty.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(7), nil), attestation.RefusedNotBootstrapped)
	empty.ApplyAttestation(fsm.EncodeCertify(0, o.Checkpoint(7)), attestation.RefusedNotBootstrapped)
	empty.ApplyAttestation(fsm.EncodeEvidence("b", nil), attestation.RefusedNotBootstrapped)
	if l := empty.Lock("b"); l.Head.Size != 0 {
		t.Fatalf("a region without a ledger has the lock %v", l.Head)
	}
}

func TestVote_RepeatChangesNothing(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := fsmrig.NewOrigin(t, fed, 20, 20, "")
	r := fsmrig.New(t, fed)
	if r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(7), nil), "").Repeated {
		t.Fatal("the first vote is called a repeat")
	}

	for range 3 {
		if !r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(7), nil), "").Repeated {
			t.Fatal("the repeat is called a first vote")
		}
	}

	if l := r.Lock("b"); len(l.Votes) != 1 {
		t.Fatalf("%d notes are kept", len(l.Votes))
	}
}
