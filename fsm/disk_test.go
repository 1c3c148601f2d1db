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
	"github.com/bizra/bizra/fsm/store/pebblestore"
)

func TestAttestationStandsInSnapshots(t *testing.T) {
	fed := fsmtest.New(4, 3)
	st, err := pebblestore.Open(filepath.Join(t.TempDir(), "state"), pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = st.Close() }) // after the views and machines
	r := &rig{t: t, fed: fed, st: st, now: start}
	r.open()
	r.apply(fsm.EncodeGenesis(r.now, fed.Document.Canonical()))
	attested(r)
	dir := filepath.Join(t.TempDir(), "snapshot")
	if err := st.Checkpoint(dir); err != nil {
		t.Fatal(err)
	}

	copied, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = copied.Close() })
	if err := fsm.Check(context.Background(), copied, fsm.Config{Region: "a"}, quiet); err != nil {
		t.Fatal(err)
	}

	c := &rig{t: t, fed: fed, st: copied, index: r.index, now: start}
	c.open()
	o := newOrigin(t, fed, 40, 40, "")
	if l := c.lock("b"); l.Head.Size != 10 || !bytes.Equal(l.Votes[0], o.at(10)) {
		t.Fatalf("the lock that came with the snapshot is %+v", l)
	}

	c.attest(fsm.EncodeVote("b", 1, o.at(20), o.proof(10, 20)), attestation.RefusedEvidence)
	if n, err := c.view().Attestation().Certified(); err != nil || n != 1 {
		t.Fatalf("certified: %d, %v", n, err)
	}
}
