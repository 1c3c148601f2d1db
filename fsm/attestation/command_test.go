package attestation_test

import (
	"context"
	"errors"
	"testing"
	"unicode/utf8"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
)

// TestCommand_ChangesNeitherLedgerNorCommitment: votes and certificates change neither the ledger nor the commitment.
// fsck, which uses only the entries, passes without them.
func TestCommand_ChangesNeitherLedgerNorCommitment(t *testing.T) {
	fed := fsmtest.New(4, 3)
	plain, r := fsmrig.New(t, fed), fsmrig.New(t, fed)
	plain.AppendAndSeal("sealed")
	fsmrig.AddAttestationRecords(r)
	one, err1 := plain.Machine.StateRoot()
	two, err2 := r.Machine.StateRoot()
	if err := errors.Join(err1, err2); err != nil || one != two || plain.Size() != r.Size() {
		t.Fatalf("votes, certificates or evidence show in the ledger: %v", err)
	}
	if _, err := fsm.Rederive(context.Background(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
		t.Fatal(err)
	}
	if err := fsm.Check(context.Background(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
		t.Fatal(err)
	}
}

func TestCommand_UnknownVersionStopsMachine(t *testing.T) {
	for kind := byte(5); kind <= 7; kind++ {
		for name, payload := range map[string][]byte{"version": {2, 0x80}, "nothing": {}, "damaged": {1, 0x81}} {
			r := fsmrig.New(t, fsmtest.New(4, 3))
			data := append([]byte{1, 0x84, kind, 0x00, 0xf6, 0x40 + byte(len(payload))}, payload...)
			if _, err := r.Machine.Apply([]fsm.Command{{Index: 9, Term: 1, Data: data}}); !errors.Is(err, fsm.ErrStop) {
				t.Errorf("kind %d, %s: %v", kind, name, err)
			}
		}
	}
}

// FuzzAttestCommand: replicas agree after any command.
func FuzzAttestCommand(f *testing.F) {
	fed := fsmtest.New(4, 1)
	f.Add(uint8(0), "b", int64(1), []byte("test/b\n"), []byte{})
	f.Add(uint8(1), "", int64(0), []byte("test/a\n1\n"), []byte{1, 2})
	f.Add(uint8(2), "b", int64(1), []byte{1, 0x84, 0x40, 0x40, 0x40, 0x80}, []byte{})
	f.Fuzz(func(t *testing.T, kind uint8, origin string, number int64, text, proof []byte) {
		if len(text)+len(origin)+len(proof) > 1<<16 || !utf8.ValidString(origin) { // a leader votes for regions of the document
			return
		}

		var p tlog.TreeProof
		for len(proof) >= tlog.HashSize {
			p = append(p, tlog.Hash(proof[:tlog.HashSize]))
			proof = proof[tlog.HashSize:]
		}

		r := fsmrig.New(t, fed)
		data := fsm.EncodeVote(origin, number, text, p)
		switch kind % 3 {
		case 1:
			data = fsm.EncodeCertify(number, text)
		case 2:
			data = fsm.EncodeEvidence(origin, text)
		}

		res, err := r.Machine.Apply([]fsm.Command{{Index: 9, Term: 1, Data: data}})
		if err != nil || res[0].Attested == nil || res[0].Attested.Accepted() {
			t.Fatalf("the command gave %+v, %v; want it to change nothing", res, err)
		}
	})
}
