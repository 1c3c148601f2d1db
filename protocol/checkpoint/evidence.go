package checkpoint

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/fxamacker/cbor/v2"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
)

const (
	// EvidenceBytesMax is the maximum size of encoded evidence: two notes, a root and a proof.
	EvidenceBytesMax = 2*NoteBytesMax + 34*(ProofHashesMax+1) + 64
	// ProofHashesMax exceeds the length of any consistency proof for sizes up to merkle.SizeMax.
	ProofHashesMax  = 64
	evidenceVersion = 1
)

// ErrEvidence is wrapped by errors about evidence that is malformed or proves nothing.
var ErrEvidence = errors.New("invalid evidence")

// Evidence proves that an origin signed two conflicting checkpoints.
//
// If both have the same size, differing bodies are sufficient proof, because the entries determine the body. In that
// case, Root and Proof are empty.
//
// If the sizes differ, Proof is a consistency proof (RFC 6962) from Root, at the first checkpoint's size, to the second
// checkpoint's root. Root differs from the first checkpoint's root, so the second ledger does not extend the first.
type Evidence struct {
	First  []byte // checkpoint note of the smaller size
	Second []byte
	Root   tlog.Hash // the root, at the first checkpoint's size, of the ledger that the second one describes
	Proof  tlog.TreeProof
}

// evidenceCBOR is the wire format of [Evidence].
type evidenceCBOR struct {
	_      struct{} `cbor:",toarray"`
	First  []byte
	Second []byte
	Root   []byte // empty for the zero hash
	Proof  tlog.TreeProof
}

// Marshal encodes the evidence that a region signed two conflicting checkpoints, as a version byte followed by core
// deterministic CBOR.
func (e *Evidence) Marshal() ([]byte, error) {
	enc, err := cbor.CoreDetEncOptions().EncMode()
	if err != nil {
		return nil, fmt.Errorf("encode evidence: %w", err)
	}

	// Use empty slices, because CBOR would encode nil ones as null.
	encoded := evidenceCBOR{
		First:  e.First,
		Second: e.Second,
		Root:   []byte{},
		Proof:  append(tlog.TreeProof{}, e.Proof...),
	}
	if encoded.First == nil || encoded.Second == nil {
		return nil, fmt.Errorf("encode evidence: %w: a note is missing", ErrEvidence)
	}
	if e.Root != (tlog.Hash{}) {
		encoded.Root = e.Root[:]
	}

	b, err := enc.Marshal(encoded)
	if err != nil {
		return nil, fmt.Errorf("encode evidence: %w", err)
	}
	return append([]byte{evidenceVersion}, b...), nil
}

// ParseEvidence decodes evidence that a region signed two conflicting checkpoints, accepting only the encoding that
// [Evidence.Marshal] produces. It does not verify the evidence; use [Evidence.Check] for that. Any error wraps
// [ErrEvidence].
func ParseEvidence(data []byte) (*Evidence, error) {
	if len(data) == 0 || len(data) > EvidenceBytesMax {
		return nil, fmt.Errorf("%w: size is %d bytes, must be 1 to %d", ErrEvidence, len(data), EvidenceBytesMax)
	}
	if data[0] != evidenceVersion {
		return nil, fmt.Errorf("%w: unsupported version %d (this binary supports version %d)",
			ErrEvidence, data[0], evidenceVersion)
	}

	dec, err := cbor.DecOptions{
		IndefLength: cbor.IndefLengthForbidden, TagsMd: cbor.TagsForbidden, MaxNestedLevels: 4,
		MaxArrayElements: ProofHashesMax,
	}.DecMode()
	if err != nil {
		return nil, fmt.Errorf("decode evidence: %w", err)
	}

	var decoded evidenceCBOR
	if err := dec.Unmarshal(data[1:], &decoded); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrEvidence, err)
	}

	e := &Evidence{First: decoded.First, Second: decoded.Second, Proof: decoded.Proof}
	if len(decoded.Root) > 0 {
		if len(decoded.Root) != len(e.Root) {
			return nil, fmt.Errorf("%w: invalid root size of %d bytes", ErrEvidence, len(decoded.Root))
		}
		e.Root = tlog.Hash(decoded.Root)
	}

	if reencoded, err := e.Marshal(); err != nil || !bytes.Equal(reencoded, data) {
		return nil, fmt.Errorf("%w: not in canonical form", ErrEvidence)
	}
	return e, nil
}

// Check returns nil if the evidence proves that the origin, the region with this ledger name and log key, signed two
// contradictory checkpoints. Otherwise the error wraps [ErrEvidence], and the evidence proves nothing against the
// origin.
func (e *Evidence) Check(origin string, logKey [32]byte) error {
	first, err := Open(e.First, origin, logKey)
	if err != nil {
		return fmt.Errorf("%w: first note: %w", ErrEvidence, err)
	}

	second, err := Open(e.Second, origin, logKey)
	if err != nil {
		return fmt.Errorf("%w: second note: %w", ErrEvidence, err)
	}

	switch {
	case first.Size > second.Size:
		return fmt.Errorf("%w: the first note has size %d and the second has size %d: the smaller must come first",
			ErrEvidence, first.Size, second.Size)
	// The entries determine the whole body, so an honest origin never signs two different ones for the same size.
	case first.Size == second.Size:
		if len(e.Proof) > 0 || e.Root != (tlog.Hash{}) {
			return fmt.Errorf("%w: notes of equal size must not include a proof", ErrEvidence)
		}
		if *first == *second {
			return fmt.Errorf("%w: both notes have the same text", ErrEvidence)
		}
		return nil
	}

	// The proof shows that e.Root is the second ledger's root at the first one's size. That is a contradiction only if
	// it differs from the root that the origin signed for that size.
	if e.Root == tlog.Hash(first.Root) {
		return fmt.Errorf("%w: the second checkpoint extends the first, so they do not contradict each other",
			ErrEvidence)
	}
	if err := merkle.CheckConsistency(e.Proof, second.Size, second.Root, first.Size, e.Root); err != nil {
		return fmt.Errorf("%w: %w", ErrEvidence, err)
	}
	return nil
}

// Contradiction returns the evidence of equivocation for two signed checkpoints of one ledger that have the same size
// but different bodies. It sorts them, so that the order of the arguments does not matter.
func Contradiction(a, b []byte) *Evidence {
	if bytes.Compare(a, b) > 0 {
		a, b = b, a
	}
	return &Evidence{First: a, Second: b}
}
