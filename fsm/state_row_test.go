package fsm_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// TestRow_DamageNeverYieldsWrongReceipt: if a row points to another entry, the sender of a proof must not get that
// entry's receipt.
func TestRow_DamageNeverYieldsWrongReceipt(t *testing.T) {
	const damaged = 1024 // entries in complete groups; the genesis is the first
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	a := r.Fed.Agent("x", r.Now)
	var proofs []*pci.Envelope
	for i := range 1100 {
		proofs = append(proofs, a.Sign("session.open", fsmrig.OpenData(fmt.Sprint("s", i)), ""))
	}

	for some := range slices.Chunk(proofs, 500) {
		r.Submit(some...)
	}

	check := func(found int) {
		t.Helper()
		v := r.View()
		for i, p := range proofs {
			rec, err := v.Receipt(p.Digest())
			e, err2 := v.EntryByEnvelopeID(p.EnvelopeID)
			if (err == nil) != (i >= found) || (err2 == nil) != (i >= found) || err == nil && (rec.Digest != p.Digest() || e.Index != rec.Index) {
				t.Fatalf("proof %d: receipt %+v, %v; %v", i, rec, err, err2)
			}
		}
	}

	check(0)
	r.OpenMachine()
	check(0)
	row := func(index uint64) []byte { return binary.BigEndian.AppendUint64([]byte("R"), index) }
	var writes []store.Write
	for i := range uint64(damaged - 1) {
		other, err := r.Store.Get(row(1 + (i+1)%(damaged-1)))
		if err != nil {
			t.Fatal(err)
		}
		writes = append(writes, store.Write{Key: row(1 + i), Value: other})
	}

	if err := r.Store.Commit(writes); err != nil {
		t.Fatal(err)
	}

	check(damaged - 1)
	r.OpenMachine()
	check(damaged - 1)
	if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); !errors.Is(err, fsm.ErrDiverged) {
		t.Errorf("the damage is not found: %v", err)
	}
}
