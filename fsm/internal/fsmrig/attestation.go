package fsmrig

import (
	"cmp"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// Origin is the ledger of another region, b, on whose checkpoints a rig votes.
type Origin struct {
	t   testing.TB
	Fed *fsmtest.Federation
	log ledger.View
}

// NewOrigin returns a ledger with size entries. Ledgers with different labels are forks that differ from entry from on.
func NewOrigin(t testing.TB, fed *fsmtest.Federation, size, from int64, label string) *Origin {
	t.Helper()
	return &Origin{t, fed, fsmtest.Fork(size, from, label)}
}

// Checkpoint returns region b's signed checkpoint at a size.
func (o *Origin) Checkpoint(size int64, change ...func(*checkpoint.Checkpoint)) []byte {
	o.t.Helper()
	return o.CheckpointBy("b", size, change...)
}

// CheckpointBy is like [Origin.Checkpoint], but treats the ledger as that of another region.
func (o *Origin) CheckpointBy(region string, size int64, change ...func(*checkpoint.Checkpoint)) []byte {
	o.t.Helper()
	root, err := o.log.Root(size)
	if err != nil {
		o.t.Fatal(err)
	}

	c := &checkpoint.Checkpoint{
		OriginLine:     o.Fed.Document.OriginLine(region),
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

// Head returns the tree head at a size.
func (o *Origin) Head(size int64) checkpoint.TreeHead {
	o.t.Helper()
	root, err := o.log.Root(size)
	if err != nil {
		o.t.Fatal(err)
	}
	return checkpoint.TreeHead{Size: size, Root: root}
}

// LockMove returns the move of a lock on region b from one size of this ledger to another.
func (o *Origin) LockMove(from, to int64) attestation.LockMove {
	o.t.Helper()
	return attestation.LockMove{Origin: "b", To: o.Head(to), Proof: o.ConsistencyPath(from, to)}
}

// ConsistencyPath returns the hashes that prove the consistency of two sizes of this ledger.
func (o *Origin) ConsistencyPath(from, to int64) tlog.TreeProof {
	o.t.Helper()
	p, err := o.log.ConsistencyProof(from, to)
	if err != nil {
		o.t.Fatal(err)
	}
	return p
}

// Evidence returns encoded evidence that this ledger's first m entries are not a prefix of the first n entries of
// other. It is valid only if that is true.
func (o *Origin) Evidence(other *Origin, m, n int64) []byte {
	o.t.Helper()
	root, err := other.log.Root(m)
	if err != nil {
		o.t.Fatal(err)
	}

	evidence := &checkpoint.Evidence{
		First:  o.Checkpoint(m),
		Second: other.Checkpoint(n),
		Root:   root,
		Proof:  other.ConsistencyPath(m, n),
	}
	b, err := evidence.Marshal()
	if err != nil {
		o.t.Fatal(err)
	}
	return b
}

// ApplyAttestation applies an attestation command, and fails the test unless its refusal is want. With "", the command
// must be accepted.
func (r *Rig) ApplyAttestation(data []byte, want attestation.Refusal) attestation.Result {
	r.T.Helper()
	res := r.Apply(data).Attested
	if res == nil || res.Refusal != want || res.Accepted() != (want == "") {
		r.T.Fatalf("got %+v, want refusal %q", res, want)
	}
	return *res
}

// Lock returns the region's lock on an origin.
func (r *Rig) Lock(origin string) *attestation.Lock {
	r.T.Helper()
	l, err := r.View().Attestation().Lock(origin)
	if err != nil {
		r.T.Fatal(err)
	}
	return l
}

// AppendAndSeal appends an entry by registering the agent id, and applies a seal. It returns nil if the region may not
// seal.
func (r *Rig) AppendAndSeal(id string) *entry.UnsignedCheckpoint {
	r.T.Helper()
	r.RegisterAgent(id)
	return r.Apply(fsm.EncodeSeal()).Checkpoint
}

// SignCheckpoint returns a checkpoint, signed by region a alone. It serves as a certificate, because the state machine
// does not verify cosignatures.
func (r *Rig) SignCheckpoint(s *entry.UnsignedCheckpoint) []byte {
	r.T.Helper()
	b, err := checkpoint.Sign(s.Checkpoint(), r.Fed.LogKeys["a"])
	if err != nil {
		r.T.Fatal(err)
	}
	return b
}

// CoveringCertificate returns the first certificate that covers an entry, and the number of its checkpoint.
func CoveringCertificate(v *fsm.View, index int64) (number int64, signed []byte, err error) {
	first, err := v.CheckpointFrom(index + 1)
	if err != nil {
		return 0, nil, err
	}
	found, err := v.CertificatesFrom(first, 1)
	if err != nil || len(found) == 0 {
		return 0, nil, cmp.Or(err, fsm.ErrNotFound)
	}
	return found[0].Checkpoint.Number, found[0].Note, nil
}

// AddAttestationRecords gives the store of a rig a checkpoint, its certificate, a lock on region b, and evidence
// against b.
func AddAttestationRecords(r *Rig) {
	r.T.Helper()
	o, fork := NewOrigin(r.T, r.Fed, 40, 40, ""), NewOrigin(r.T, r.Fed, 40, 5, "'")
	s := r.AppendAndSeal("sealed")
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(10), nil), "")
	r.ApplyAttestation(fsm.EncodeCertify(s.Number, r.SignCheckpoint(s)), "")
	r.ApplyAttestation(fsm.EncodeEvidence("b", o.Evidence(fork, 10, 20)), "")
}
