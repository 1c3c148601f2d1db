package attestation_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestEvidence_StopsVotesOnlyForItsOrigin(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o, fork := fsmrig.NewOrigin(t, fed, 40, 40, ""), fsmrig.NewOrigin(t, fed, 40, 5, "'")
	r := fsmrig.New(t, fed)
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(10), nil), "")
	for name, e := range map[string][]byte{
		"none":              nil,
		"no lie":            o.Evidence(o, 10, 20),
		"of another region": fork.Evidence(o, 20, 30)[1:],
	} {
		if res := r.ApplyAttestation(fsm.EncodeEvidence("b", e), attestation.RefusedNoEvidence); res.Origin != "b" {
			t.Fatalf("%s: the evidence gave %+v, want origin b", name, res)
		}
	}
	r.ApplyAttestation(fsm.EncodeEvidence("c", o.Evidence(fork, 10, 20)), attestation.RefusedNoEvidence)
	r.ApplyAttestation(fsm.EncodeEvidence("z", o.Evidence(fork, 10, 20)), attestation.RefusedOrigin)
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(11), o.ConsistencyPath(10, 11)), "")

	if r.ApplyAttestation(fsm.EncodeEvidence("b", o.Evidence(fork, 10, 20)), "").Repeated {
		t.Fatal("evidence is called known")
	}
	two, err := checkpoint.Contradiction(o.Checkpoint(20), fork.Checkpoint(20)).Marshal()
	if err != nil {
		t.Fatal(err)
	}
	if !r.ApplyAttestation(fsm.EncodeEvidence("b", two), "").Repeated {
		t.Fatal("one piece of evidence is enough")
	}
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(20), o.ConsistencyPath(11, 20)), attestation.RefusedEvidence)
	if l := r.Lock("b"); l.Head.Size != 11 || len(l.Votes) != 2 {
		t.Fatalf("the lock did not survive: %+v", l)
	}
	v := r.View()
	for region, want := range map[string]bool{"a": false, "b": true, "c": false} {
		if lied, err := v.Attestation().HasEvidence(region); lied != want || err != nil {
			t.Fatalf("evidence against %s: %v, %v; want %v", region, lied, err, want)
		}
	}
	e, err := v.Attestation().Evidence("b")
	if err != nil || e.Check("test/b", fed.LogKeys["b"].Public()) != nil {
		t.Fatalf("evidence does not read back: %v", err)
	}
	if _, err := v.Attestation().Evidence("c"); !errors.Is(err, fsm.ErrNotFound) {
		t.Fatal(err)
	}
}

func TestEvidence_RejectsForgedSignature(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	valid, forged := newEvidence(t, r.Fed)

	r.ApplyAttestation(fsm.EncodeEvidence("b", forged), attestation.RefusedNoEvidence)
	if stored, err := r.View().Attestation().HasEvidence("b"); stored || err != nil {
		t.Errorf("HasEvidence after a forgery = %t, %v; want false", stored, err)
	}
	r.ApplyAttestation(fsm.EncodeEvidence("b", valid), "")
}
