package fsm_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"unicode/utf8"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Origin is a ledger of region b in two forks, whose entries differ from some index on.
type Origin struct {
	t   testing.TB
	Fed *fsmtest.Federation
	log ledger.View
}

func NewOrigin(t testing.TB, fed *fsmtest.Federation, size, from int64, label string) *Origin {
	t.Helper()
	return &Origin{t, fed, fsmtest.Fork(size, from, label)}
}

func (o *Origin) Checkpoint(size int64, change ...func(*checkpoint.Checkpoint)) []byte {
	o.t.Helper()
	return o.CheckpointBy("b", size, change...)
}

// CheckpointBy returns the checkpoint at a size, signed by a region.
func (o *Origin) CheckpointBy(region string, size int64, change ...func(*checkpoint.Checkpoint)) []byte {
	o.t.Helper()
	root, err := o.log.Root(size)
	if err != nil {
		o.t.Fatal(err)
	}

	c := &checkpoint.Checkpoint{
		Origin:         o.Fed.Document.Origin(region),
		Size:           size,
		Root:           root,
		State:          [32]byte{byte(size)},
		TimeMillis:     Start + size,
		Document:       o.Fed.Document.Version,
		DocumentDigest: o.Fed.Document.Digest(),
	}

	for _, f := range change {
		f(c)
	}
	return o.sign(c, region)
}

func (o *Origin) sign(c *checkpoint.Checkpoint, key string) []byte {
	o.t.Helper()
	n, err := checkpoint.Sign(c, o.Fed.LogKeys[key])
	if err != nil {
		o.t.Fatal(err)
	}
	return n
}

func (o *Origin) Head(size int64) checkpoint.TreeHead {
	o.t.Helper()
	root, err := o.log.Root(size)
	if err != nil {
		o.t.Fatal(err)
	}
	return checkpoint.TreeHead{Size: size, Root: root}
}

// LockMove moves a lock on region b along this ledger.
func (o *Origin) LockMove(from, to int64) attestation.LockMove {
	o.t.Helper()
	return attestation.LockMove{Origin: "b", To: o.Head(to), Proof: o.ConsistencyPath(from, to)}
}

func (o *Origin) ConsistencyPath(from, to int64) tlog.TreeProof {
	o.t.Helper()
	p, err := o.log.ConsistencyProof(from, to)
	if err != nil {
		o.t.Fatal(err)
	}
	return p
}

// Evidence shows that this ledger's prefix of m entries is not the one of other.
func (o *Origin) Evidence(other *Origin, m, n int64) []byte {
	o.t.Helper()
	root, err := other.log.Root(m)
	if err != nil {
		o.t.Fatal(err)
	}
	b, err := (&checkpoint.Evidence{First: o.Checkpoint(m), Second: other.Checkpoint(n), Root: root, Proof: other.ConsistencyPath(m, n)}).Marshal()
	if err != nil {
		o.t.Fatal(err)
	}
	return b
}

func (r *Rig) ApplyAttestation(data []byte, want attestation.Refusal) attestation.Result {
	r.T.Helper()
	res := r.Apply(data).Attested
	if res == nil || res.Refusal != want || res.Accepted() != (want == "") {
		r.T.Fatalf("got %+v, want refusal %q", res, want)
	}
	return *res
}

func (r *Rig) Lock(origin string) *attestation.Lock {
	r.T.Helper()
	l, err := r.View().Attestation().Lock(origin)
	if err != nil {
		r.T.Fatal(err)
	}
	return l
}

func TestVote_MustExtendLock(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := NewOrigin(t, fed, 40, 40, "")
	fork := NewOrigin(t, fed, 40, 5, "'")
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
			fsm.EncodeVote("b", 1, alteredAt20(func(c *checkpoint.Checkpoint) { c.TimeMillis = Start + 9 }), o.ConsistencyPath(10, 20)),
			attestation.RefusedTime,
		},
		{
			"time stands still",
			fsm.EncodeVote("b", 1, alteredAt20(func(c *checkpoint.Checkpoint) { c.TimeMillis = Start + 10 }), o.ConsistencyPath(10, 20)),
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
		{"no note", fsm.EncodeVote("b", 1, nil, nil), attestation.RefusedNote},
	} {
		r := New(t, fed)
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
	o := NewOrigin(t, fed, 20, 20, "")
	r := New(t, fed)
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(7), o.ConsistencyPath(3, 7)), attestation.RefusedConsistency) // there is nothing that a proof could lead from
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(7), nil), "")
	empty := &Rig{T: t, Fed: fed, Store: store.NewMemory()}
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
	o := NewOrigin(t, fed, 20, 20, "")
	r := New(t, fed)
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

func TestLock_KeepsLatestVotes(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := NewOrigin(t, fed, 20, 20, "")
	r := New(t, fed)
	from := int64(0)
	for size := int64(1); size <= attestation.LockVotesMax+1; size++ {
		r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(size), o.ConsistencyPath(from, size)), "")
		from = size
		l := r.Lock("b")
		if want := min(size, attestation.LockVotesMax); int64(len(l.Votes)) != want || !bytes.Equal(l.Votes[want-1], o.Checkpoint(size)) || l.Head.Size != size {
			t.Fatalf("after %d votes %d notes are kept, the last of size %d", size, len(l.Votes), l.Head.Size)
		}
	}
}

func TestEvidence_StopsVotesOnlyForItsOrigin(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o, fork := NewOrigin(t, fed, 40, 40, ""), NewOrigin(t, fed, 40, 5, "'")
	r := New(t, fed)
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

// AppendAndSeal makes an entry and seals it. It returns nil if the region may not seal.
func (r *Rig) AppendAndSeal(id string) *entry.Seal {
	r.T.Helper()
	r.RegisterAgent(id)
	return r.Apply(fsm.EncodeSeal()).Seal
}

func (r *Rig) SignCheckpoint(s *entry.Seal) []byte {
	r.T.Helper()
	b, err := checkpoint.Sign(s.Checkpoint(), r.Fed.LogKeys["a"])
	if err != nil {
		r.T.Fatal(err)
	}
	return b
}

func TestSealBacklog_IsLimited(t *testing.T) {
	r := New(t, fsmtest.New(4, 3))
	var seals []*entry.Seal
	for i := range fsm.UncertifiedSealsMax {
		seals = append(seals, r.AppendAndSeal(fmt.Sprint("agent", i)))
	}

	for i, s := range seals {
		if s == nil || s.Number != int64(i) {
			t.Fatalf("seal %d: %+v", i, s)
		}
	}

	size := r.Size()
	if s := r.AppendAndSeal("fifth"); s != nil || r.Size() != size+1 {
		t.Fatalf("with four uncertified seals, %+v was made and the ledger grew by %d", s, r.Size()-size)
	}

	r.ApplyAttestation(fsm.EncodeCertify(1, r.SignCheckpoint(seals[1])), "") // covers 0 as well
	for i := range 2 {
		if s := r.AppendAndSeal(fmt.Sprint("later", i)); s == nil || s.Number != int64(4+i) {
			t.Fatalf("seal %d after the certificate: %+v", 4+i, s)
		}
	}

	if s := r.AppendAndSeal("seventh"); s != nil {
		t.Fatalf("seal %d was made while four are uncertified", s.Number)
	}
}

// TestSeal_WithheldSealDescribesState: while no more seals may be made, replicas still compute the content of one.
func TestSeal_WithheldSealDescribesState(t *testing.T) {
	r := New(t, fsmtest.New(4, 3))
	var last *entry.Seal
	for i := range fsm.UncertifiedSealsMax {
		last = r.AppendAndSeal(fmt.Sprint("agent", i))
	}

	const more = fsm.WithheldKept + 2
	for i := range more {
		r.RegisterAgent(fmt.Sprint("more", i))
		res := r.Apply(fsm.EncodeSeal())
		root, err := r.Machine.StateRoot()
		if w := res.Withheld; err != nil || res.Seal != nil || w == nil || w.Number != int64(i) || w.Size != r.Size() || w.State != root || res.Sealed != last.Size {
			t.Fatalf("withheld seal %d: %+v, state %x, %v", i, res, root, err)
		}
		if res := r.Apply(fsm.EncodeSeal()); res.Withheld != nil {
			t.Fatalf("nothing was appended, and %+v was withheld", res.Withheld)
		}
	}

	r.OpenMachine()
	v := r.View()
	for n, kept := range map[int64]bool{-1: false, 0: false, 1: false, 2: true, more - 1: true, more: false} {
		if s, err := v.WithheldAt(n); (err == nil) != kept || kept && s.Number != n {
			t.Errorf("withheld seal %d: %+v, %v", n, s, err)
		}
	}

	r.ApplyAttestation(fsm.EncodeCertify(last.Number, r.SignCheckpoint(last)), "")
	if res := r.Apply(fsm.EncodeSeal()); res.Seal == nil || res.Withheld != nil {
		t.Errorf("after the certificate: %+v", res)
	}
	r.MustPassFsck()
}

// CoveringCertificate returns the first certificate that covers an entry, and the number of its seal.
func CoveringCertificate(v *fsm.View, index int64) (number int64, signed []byte, err error) {
	first, err := v.SealFrom(index + 1)
	if err != nil {
		return 0, nil, err
	}
	found, err := v.CertificatesFrom(first, 1)
	if err != nil || len(found) == 0 {
		return 0, nil, cmp.Or(err, fsm.ErrNotFound)
	}
	return found[0].Seal.Number, found[0].Note, nil
}

func TestCertify_CoversEarlierSeals(t *testing.T) {
	r := New(t, fsmtest.New(4, 3))
	var seals []*entry.Seal
	for i := range 4 {
		seals = append(seals, r.AppendAndSeal(fmt.Sprint("agent", i)))
	}

	r.ApplyAttestation(fsm.EncodeCertify(4, r.SignCheckpoint(seals[3])), attestation.RefusedSeal)
	r.ApplyAttestation(fsm.EncodeCertify(-1, r.SignCheckpoint(seals[0])), attestation.RefusedSeal)
	r.ApplyAttestation(fsm.EncodeCertify(1, r.SignCheckpoint(seals[0])), attestation.RefusedSeal)
	r.ApplyAttestation(fsm.EncodeCertify(1, seals[1].Body()), attestation.RefusedSeal)
	r.ApplyAttestation(fsm.EncodeCertify(1, append(r.SignCheckpoint(seals[1]), make([]byte, checkpoint.CertificateBytesMax)...)), attestation.RefusedSeal)
	if res := r.ApplyAttestation(fsm.EncodeCertify(1, r.SignCheckpoint(seals[1])), ""); res.Repeated || res.Size != seals[1].Size || res.Number != 1 {
		t.Fatalf("certifying seal 1 gave %+v, want a new certificate of %d entries", res, seals[1].Size)
	}

	for _, n := range []int64{0, 1} {
		if !r.ApplyAttestation(fsm.EncodeCertify(n, r.SignCheckpoint(seals[n])), "").Repeated {
			t.Fatalf("seal %d was not covered", n)
		}
	}

	r.ApplyAttestation(fsm.EncodeCertify(3, r.SignCheckpoint(seals[3])), "")
	v := r.View()
	if n, err := v.Attestation().Certified(); err != nil || n != 4 {
		t.Fatalf("certified: %d, %v", n, err)
	}

	for n, want := range []bool{false, true, false, true} {
		if b, err := v.Certificate(int64(n)); (err == nil) != want || want && !bytes.Equal(b, r.SignCheckpoint(seals[n])) {
			t.Errorf("certificate of seal %d: %v", n, err)
		}
	}

	if _, err := v.Certificate(-1); !errors.Is(err, fsm.ErrNotFound) {
		t.Error(err)
	}

	for _, c := range []struct{ index, number int64 }{
		{0, 1},
		{seals[0].Size - 1, 1},
		{seals[1].Size - 1, 1},
		{seals[1].Size, 3},
		{seals[3].Size - 1, 3},
	} {
		if n, b, err := CoveringCertificate(v, c.index); err != nil || n != c.number || !bytes.Equal(b, r.SignCheckpoint(seals[n])) {
			t.Errorf("entry %d is covered by the certificate of seal %d, %v; want %d", c.index, n, err, c.number)
		}
	}

	if _, _, err := CoveringCertificate(v, seals[3].Size); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("an entry beyond the last seal: %v", err)
	}

	r.AppendAndSeal("uncovered")
	if _, _, err := CoveringCertificate(r.View(), seals[3].Size); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("an entry sealed but not certified: %v", err)
	}
}

// TestApplyCertificate_StoresCertificateOutsideRaft: a replica outside Raft stores certificates by the same rules.
func TestApplyCertificate_StoresCertificateOutsideRaft(t *testing.T) {
	fed := fsmtest.New(4, 3)
	r := New(t, fed)
	s0, s1 := r.AppendAndSeal("one"), r.AppendAndSeal("two")
	doc := func([32]byte) ([]byte, bool) { return fed.Document.Canonical(), true }
	f, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Document: doc})
	if err != nil {
		t.Fatal(err)
	}

	entries, err := r.View().Ledger().Entries(0, s0.Size, 1<<20)
	if err == nil {
		err = errors.Join(f.ApplyEntries(entries), f.ApplySeal(s0))
	}
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		note []byte
		want attestation.Refusal
	}{"of a seal to come": {r.SignCheckpoint(s1), attestation.RefusedSeal}, "garbage": {[]byte("x"), attestation.RefusedSeal}} {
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
	if n, err := v.Attestation().Certified(); err != nil || n != 1 {
		t.Fatalf("certified on the follower: %d, %v", n, err)
	}
	if err := errors.Join(v.Close(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

// AddAttestationRecords fills a rig with one of everything.
func AddAttestationRecords(r *Rig) {
	r.T.Helper()
	o, fork := NewOrigin(r.T, r.Fed, 40, 40, ""), NewOrigin(r.T, r.Fed, 40, 5, "'")
	s := r.AppendAndSeal("sealed")
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(10), nil), "")
	r.ApplyAttestation(fsm.EncodeCertify(s.Number, r.SignCheckpoint(s)), "")
	r.ApplyAttestation(fsm.EncodeEvidence("b", o.Evidence(fork, 10, 20)), "")
}

// TestCommand_ChangesNeitherLedgerNorCommitment: votes and certificates change neither the ledger nor the commitment. fsck, which uses only
// the entries, passes without them.
func TestCommand_ChangesNeitherLedgerNorCommitment(t *testing.T) {
	fed := fsmtest.New(4, 3)
	plain, r := New(t, fed), New(t, fed)
	plain.AppendAndSeal("sealed")
	AddAttestationRecords(r)
	one, err1 := plain.Machine.StateRoot()
	two, err2 := r.Machine.StateRoot()
	if err := errors.Join(err1, err2); err != nil || one != two || plain.Size() != r.Size() {
		t.Fatalf("votes, certificates or evidence show in the ledger: %v", err)
	}
	if _, err := fsm.Rederive(context.Background(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, NoProgress); err != nil {
		t.Fatal(err)
	}
	if err := fsm.Check(context.Background(), r.Store, fsm.Config{Region: "a"}, NoProgress); err != nil {
		t.Fatal(err)
	}
}

// TestCheck_DetectsDamagedRecords damages one record after the other.
func TestCheck_DetectsDamagedRecords(t *testing.T) {
	fed := fsmtest.New(4, 3)
	o := NewOrigin(t, fed, 40, 40, "")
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
		r := New(t, fed)
		AddAttestationRecords(r)
		if err := r.Store.Commit([]store.Write{damage}); err != nil {
			t.Fatal(err)
		}
		if err := fsm.Check(context.Background(), r.Store, fsm.Config{Region: "a"}, NoProgress); err == nil {
			t.Errorf("%s: not noticed", name)
		}
	}
}

func TestCommand_UnknownVersionStopsMachine(t *testing.T) {
	for kind := byte(5); kind <= 7; kind++ {
		for name, payload := range map[string][]byte{"version": {2, 0x80}, "nothing": {}, "damaged": {1, 0x81}} {
			r := New(t, fsmtest.New(4, 3))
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

		r := New(t, fed)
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

// TestSealBacklog_ExcludesSealsOfEarlierDocuments: such seals can no longer be certified. A certificate under the next document
// covers them.
func TestSealBacklog_ExcludesSealsOfEarlierDocuments(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	for i := range fsm.UncertifiedSealsMax {
		if r.AppendAndSeal(fmt.Sprint("agent", i)) == nil {
			t.Fatalf("seal %d was not made", i)
		}
	}

	if r.AppendAndSeal("before") != nil {
		t.Fatal("a fifth seal was made")
	}

	r.Adopt(r.Fed.Next(fsmtest.Stricter))
	var seals []*entry.Seal
	for i := range fsm.UncertifiedSealsMax {
		s := r.AppendAndSeal(fmt.Sprint("later", i))
		if s == nil || s.Document != 2 {
			t.Fatalf("seal %d under the next document: %+v", i, s)
		}
		seals = append(seals, s)
	}

	if r.AppendAndSeal("after") != nil {
		t.Fatal("more than four seals wait under the document in force")
	}

	r.ApplyAttestation(fsm.EncodeCertify(seals[0].Number, r.SignCheckpoint(seals[0])), "")
	if n, _, err := CoveringCertificate(r.View(), 0); err != nil || n != seals[0].Number {
		t.Fatalf("the first entry is covered by seal %d: %v", n, err)
	}
}

// TestAttestedSize_NeedsCosignatureOfOtherRegion: a certificate from the time when the region was alone does not count when another
// region joins.
func TestAttestedSize_NeedsCosignatureOfOtherRegion(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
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
	cosignature := "— " + r.Fed.Document.Origin("b") + " AAAAAAAA\n" // the state machine verifies no signatures
	r.ApplyAttestation(fsm.EncodeCertify(together.Number, append(r.SignCheckpoint(together), cosignature...)), "")
	if size := attested(); size != together.Size {
		t.Errorf("%d entries are attested with the new region's cosignature, want %d", size, together.Size)
	}
}
