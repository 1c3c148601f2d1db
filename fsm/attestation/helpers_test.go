package attestation_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// wantLock checks the lock on region b, and that the store passes its check and replay.
func wantLock(r *fsmrig.Rig, want checkpoint.TreeHead) {
	r.T.Helper()
	if got := r.Lock("b").Head; got != want {
		r.T.Fatalf("the lock on region b is %v, want %v", got, want)
	}
	r.MustPassFsck()
}

// readmissionDocument returns the next document, with which region b begins a generation and keeps a prefix.
func readmissionDocument(r *fsmrig.Rig, keeps checkpoint.TreeHead) *fsmtest.Federation {
	version := r.Fed.Document.Version + 1
	log, cosign := fsmtest.Key(fmt.Sprint("b signs in ", version)), fsmtest.Key(fmt.Sprint("b votes in ", version))
	return r.Fed.Next(func(d *federation.Document) {
		b := &d.Regions[1]
		b.Generation = version
		b.LogKey, b.CosignKey = log.Public(), cosign.Public()
		b.Keeps = federation.LedgerPrefix{Entries: keeps.Size, Root: keeps.Root}
	})
}

// newRigLockedAt20 returns a region that has voted for 20 entries of region b, that ledger, and a fork after entry 5.
func newRigLockedAt20(t *testing.T) (r *fsmrig.Rig, ours, fork *fsmrig.Origin) {
	r = fsmrig.New(t, fsmtest.New(4, 3))
	ours, fork = fsmrig.NewOrigin(t, r.Fed, 40, 40, ""), fsmrig.NewOrigin(t, r.Fed, 40, 5, "'")
	r.ApplyAttestation(fsm.EncodeVote("b", 1, ours.Checkpoint(20), nil), "")
	return r, ours, fork
}

// confirmProof returns an operator's proof of region.confirm for region b.
func confirmProof(r *fsmrig.Rig, replaces, checkpoint checkpoint.TreeHead, change ...func(data map[string]any)) *pci.Envelope {
	data := map[string]any{
		"region": "a", "document": fmt.Sprintf("%x", r.Fed.Document.Digest()), "origin": "b",
		"replaces": replaces.String(), "checkpoint": checkpoint.String(),
	}
	for _, f := range change {
		f(data)
	}

	r.Now += 600_000 // a new sender repeats the nonces of the last one
	return r.Fed.Operator("a", r.Now).Sign(action.RegionConfirm, data, "")
}

// newEvidence returns valid evidence that region b equivocated, and a copy in which one signature is forged.
func newEvidence(t *testing.T, fed *fsmtest.Federation) (valid, forged []byte) {
	t.Helper()
	signed := fsmrig.NewOrigin(t, fed, 10, 10, "").Checkpoint(10)
	other := fsmrig.NewOrigin(t, fed, 10, 5, "'").Checkpoint(10)

	valid, err1 := checkpoint.Contradiction(signed, other).Marshal()
	forged, err2 := checkpoint.Contradiction(signed, fsmtest.ForgeNote(other)).Marshal()
	check.NoError(t, err1, err2)
	return valid, forged
}
