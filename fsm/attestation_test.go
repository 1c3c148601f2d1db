//go:build !processors

package fsm_test

import (
	"bytes"
	"context"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store/pebblestore"
)

func TestAttestation_SurvivesStoreCheckpoint(t *testing.T) {
	fed := fsmtest.New(4, 3)
	st, err := pebblestore.Open(filepath.Join(t.TempDir(), "state"), pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = st.Close() }) // after the views and machines
	r := &fsmrig.Rig{T: t, Fed: fed, Store: st, Now: fsmrig.Start}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, fed.Document.Canonical()))
	fsmrig.AddAttestationRecords(r)
	dir := filepath.Join(t.TempDir(), "snapshot")
	if err := st.Checkpoint(dir); err != nil {
		t.Fatal(err)
	}

	copied, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = copied.Close() })
	if err := fsm.Check(context.Background(), copied, fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
		t.Fatal(err)
	}

	c := &fsmrig.Rig{T: t, Fed: fed, Store: copied, Index: r.Index, Now: fsmrig.Start}
	c.OpenMachine()
	o := fsmrig.NewOrigin(t, fed, 40, 40, "")
	if l := c.Lock("b"); l.Head.Size != 10 || !bytes.Equal(l.Votes[0], o.Checkpoint(10)) {
		t.Fatalf("the lock that came with the snapshot is %+v", l)
	}

	c.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(20), o.ConsistencyPath(10, 20)), attestation.RefusedEvidence)
	if n, err := c.View().Attestation().CertifiedCheckpointCount(); err != nil || n != 1 {
		t.Fatalf("certified: %d, %v", n, err)
	}
}
