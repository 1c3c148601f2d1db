package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

func TestCheckpointBacklog_IsLimited(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 3))
	var checkpoints []*entry.UnsignedCheckpoint
	for i := range fsm.UncertifiedCheckpointsMax {
		checkpoints = append(checkpoints, r.AppendAndSeal(fmt.Sprint("agent", i)))
	}

	for i, s := range checkpoints {
		if s == nil || s.Number != int64(i) {
			t.Fatalf("seal %d: %+v", i, s)
		}
	}

	size := r.Size()
	if s := r.AppendAndSeal("fifth"); s != nil || r.Size() != size+1 {
		t.Fatalf("with four uncertified seals, %+v was made and the ledger grew by %d", s, r.Size()-size)
	}

	r.ApplyAttestation(fsm.EncodeCertify(1, r.SignCheckpoint(checkpoints[1])), "") // covers 0 as well
	for i := range 2 {
		if s := r.AppendAndSeal(fmt.Sprint("later", i)); s == nil || s.Number != int64(4+i) {
			t.Fatalf("seal %d after the certificate: %+v", 4+i, s)
		}
	}

	if s := r.AppendAndSeal("seventh"); s != nil {
		t.Fatalf("seal %d was made while four are uncertified", s.Number)
	}
}

func TestCheckpointBacklog_AllowsOneCheckpointAfterEachPause(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	r.AppendAndSeal("earlier") // under another document, so it must not lengthen the pause
	r.Adopt(r.Fed.Next(fsmtest.Stricter))
	for i := range fsm.UncertifiedCheckpointsMax {
		r.AppendAndSeal(fmt.Sprint("agent", i))
	}

	var got []int
	for minute := 1; minute <= 20; minute++ {
		r.Now += 60_000
		if r.AppendAndSeal(fmt.Sprint("later", minute)) != nil {
			got = append(got, minute)
		}
	}

	if want := []int{1, 3, 7, 15}; !slices.Equal(got, want) {
		t.Errorf("seals were made in the minutes %v, want %v", got, want)
	}
}

// TestCheckpointBacklog_ExcludesCheckpointsOfEarlierDocuments: such checkpoints can no longer be certified. A certificate under the
// next document covers them.
func TestCheckpointBacklog_ExcludesCheckpointsOfEarlierDocuments(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	for i := range fsm.UncertifiedCheckpointsMax {
		if r.AppendAndSeal(fmt.Sprint("agent", i)) == nil {
			t.Fatalf("seal %d was not made", i)
		}
	}

	if r.AppendAndSeal("before") != nil {
		t.Fatal("a fifth seal was made")
	}

	r.Adopt(r.Fed.Next(fsmtest.Stricter))
	var checkpoints []*entry.UnsignedCheckpoint
	for i := range fsm.UncertifiedCheckpointsMax {
		s := r.AppendAndSeal(fmt.Sprint("later", i))
		if s == nil || s.Document != 2 {
			t.Fatalf("seal %d under the next document: %+v", i, s)
		}
		checkpoints = append(checkpoints, s)
	}

	if r.AppendAndSeal("after") != nil {
		t.Fatal("more than four seals wait under the active document")
	}

	r.ApplyAttestation(fsm.EncodeCertify(checkpoints[0].Number, r.SignCheckpoint(checkpoints[0])), "")
	if n, _, err := fsmrig.CoveringCertificate(r.View(), 0); err != nil || n != checkpoints[0].Number {
		t.Fatalf("the first entry is covered by seal %d: %v", n, err)
	}
}

// TestApplyCertificate_StoresCertificateOutsideRaft: a replica outside Raft stores certificates by the same rules.
func TestApplyCertificate_StoresCertificateOutsideRaft(t *testing.T) {
	fed := fsmtest.New(4, 3)
	r := fsmrig.New(t, fed)
	s0, s1 := r.AppendAndSeal("one"), r.AppendAndSeal("two")
	doc := func([32]byte) ([]byte, bool) { return fed.Document.Canonical(), true }
	f, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Document: doc})
	if err != nil {
		t.Fatal(err)
	}

	entries, err := r.View().Ledger().Entries(0, s0.Size, 1<<20)
	if err == nil {
		err = errors.Join(f.ApplyEntries(entries), f.ApplyCheckpoint(s0))
	}
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		note []byte
		want attestation.Refusal
	}{"of a seal to come": {r.SignCheckpoint(s1), attestation.RefusedCheckpoint}, "garbage": {[]byte("x"), attestation.RefusedCheckpoint}} {
		if res, err := f.ApplyCertificate(c.note); err != nil || res.Refusal != c.want {
			t.Fatalf("%s: ApplyCertificate = %+v, %v; want the reason %q", name, res, err, c.want)
		}
	}

	for _, repeated := range []bool{false, true} {
		if res, err := f.ApplyCertificate(r.SignCheckpoint(s0)); err != nil || !res.Accepted() || res.Number != 0 || res.Repeated != repeated {
			t.Fatalf("ApplyCertificate = %+v, %v; want seal 0 accepted, with Repeated %t", res, err, repeated)
		}
	}

	v, err := f.View()
	if err != nil {
		t.Fatal(err)
	}
	if n, err := v.Attestation().CertifiedCheckpointCount(); err != nil || n != 1 {
		t.Fatalf("certified on the follower: %d, %v", n, err)
	}
	if err := errors.Join(v.Close(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

// TestAttestedSize_NeedsCosignatureOfOtherRegion: a certificate from the time when the region was alone does not count
// when another region joins.
func TestAttestedSize_NeedsCosignatureOfOtherRegion(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	attested := func() int64 {
		size, err := r.View().AttestedSize()
		if err != nil {
			t.Fatal(err)
		}
		return size
	}

	alone := r.AppendAndSeal("alice")
	r.ApplyAttestation(fsm.EncodeCertify(alone.Number, r.SignCheckpoint(alone)), "")
	r.Adopt(r.Fed.Next(func(d *federation.Document) {
		d.Regions = append(d.Regions, fsmtest.New(2, 3).Document.Regions[1])
		d.Regions[1].Generation = d.Version
	}))
	if size := attested(); size != 0 {
		t.Errorf("%d entries are attested before the new region has signed anything, want 0", size)
	}

	together := r.AppendAndSeal("bob")
	cosignature := "— " + r.Fed.Document.OriginLine("b") + " AAAAAAAA\n" // the state machine verifies no signatures
	r.ApplyAttestation(fsm.EncodeCertify(together.Number, append(r.SignCheckpoint(together), cosignature...)), "")
	if size := attested(); size != together.Size {
		t.Errorf("%d entries are attested with the new region's cosignature, want %d", size, together.Size)
	}
}
