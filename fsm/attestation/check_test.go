package attestation_test

import (
	"context"
	"errors"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCheck_DetectsDamagedRecords damages one record after the other.
func TestCheck_DetectsDamagedRecords(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := fsmrig.NewOrigin(t, fed, 40, 40, "")
	certificate := append([]byte{'C'}, make([]byte, 8)...)
	for name, damage := range map[string]store.Write{
		"certified further":           {Key: []byte("A"), Value: []byte{1, 0x81, 0x02}},
		"certified less":              {Key: []byte("A"), Delete: true},
		"no certificate":              {Key: certificate, Delete: true},
		"certificate of another body": {Key: certificate, Value: o.Checkpoint(3)},
		"lock of an unknown version":  {Key: []byte("Vb"), Value: []byte{2, 0x81, 0x80}},
		"lock without a note":         {Key: []byte("Vb"), Value: []byte{1, 0x81, 0x80}},
		"lock of no region":           {Key: []byte("Vz"), Value: []byte{1, 0x81, 0x80}},
		"evidence that shows nothing": {Key: []byte("Qb"), Value: append([]byte{1}, o.Evidence(o, 10, 20)...)},
		"evidence of no version":      {Key: []byte("Qb"), Value: []byte{}},
		"evidence against nobody":     {Key: []byte("Qz"), Value: append([]byte{1}, o.Evidence(o, 10, 20)...)},
	} {
		r := fsmrig.New(t, fed)
		fsmrig.AddAttestationRecords(r)
		if err := r.Store.Commit([]store.Write{damage}); err != nil {
			t.Fatal(err)
		}
		if err := fsm.Check(context.Background(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); err == nil {
			t.Errorf("%s: not noticed", name)
		}
	}
}

func TestCheck_DetectsImpossibleLocks(t *testing.T) {
	fed := fsmtest.New(4, 1)
	o := fsmrig.NewOrigin(t, fed, 20, 20, "")
	fork := fsmrig.NewOrigin(t, fed, 20, 5, "'")
	early := func(c *checkpoint.Checkpoint) { c.TimeMillis = fsmrig.Start }
	var tooMany [][]byte
	for size := range int64(attestation.LockVotesMax + 1) {
		tooMany = append(tooMany, o.Checkpoint(size+1))
	}

	for _, c := range []struct {
		name, origin string
		votes        [][]byte
		want         error
	}{
		{"as many votes as allowed", "b", tooMany[1:], nil},
		{"one vote more", "b", tooMany, fsm.ErrDiverged},
		{"the region itself as its origin", "a", nil, fsm.ErrDiverged},
		{"an unknown origin", "z", nil, fsm.ErrDiverged},
		{"a vote for another origin", "c", [][]byte{o.Checkpoint(10)}, fsm.ErrDiverged},
		{"a valid vote", "b", [][]byte{o.Checkpoint(10)}, nil},
		{"a vote with a forged signature", "b", [][]byte{fsmtest.ForgeNote(o.Checkpoint(10))}, fsm.ErrDiverged},
		{"a repeated vote", "b", [][]byte{o.Checkpoint(10), o.Checkpoint(10)}, fsm.ErrDiverged},
		{"a log time that goes back", "b", [][]byte{o.Checkpoint(9), o.Checkpoint(10, early)}, fsm.ErrDiverged},
		{"a vote beyond its head", "b", [][]byte{o.Checkpoint(11)}, fsm.ErrDiverged},
		{"a vote for another root", "b", [][]byte{fork.Checkpoint(10)}, fsm.ErrDiverged},
	} {
		record, err := cbor.Marshal(attestation.Lock{Head: o.Head(10), Votes: c.votes})
		if err != nil {
			t.Fatal(err)
		}
		r := fsmrig.New(t, fed)
		if err := r.Store.Commit([]store.Write{{Key: []byte("V" + c.origin), Value: append([]byte{1}, record...)}}); err != nil {
			t.Fatal(err)
		}

		if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); !errors.Is(err, c.want) {
			t.Errorf("Check of a lock with %s: %v, want %v", c.name, err, c.want)
		}
	}
}

func TestCheck_DetectsEvidenceWithForgedSignature(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
	valid, forged := newEvidence(t, r.Fed)
	checkWith := func(evidence []byte) error {
		check.NoError(t, r.Store.Commit([]store.Write{{Key: []byte("Qb"), Value: append([]byte{1}, evidence...)}}))
		return fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress)
	}

	check.NoError(t, checkWith(valid))
	if err := checkWith(forged); !errors.Is(err, checkpoint.ErrEvidence) {
		t.Errorf("Check of forged evidence: %v, want ErrEvidence", err)
	}
}
