package certificate

import (
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of a refusal.
const (
	RefusalBytesMax = 1024
	DetailBytesMax  = 512
	refusalVersion  = 1
	refusalDomain   = "bizra-refusal-v1:"
)

// Codes of refusals: why a region does not cosign. Other codes that match [a-z-]{1,32} are valid too.
const (
	RefusedDiverged     = "diverged"      // re-execution gives another outcome, root or state
	RefusedNotExtending = "not-extending" // it does not extend this region's lock
	RefusedUnproven     = "unproven"      // nobody offers the hashes that lead to it from this region's lock
	RefusedEvidence     = "evidence"      // the origin signed two contradicting checkpoints
	RefusedEntry        = "entry"         // an entry is malformed or its signature is invalid
	RefusedTime         = "time"          // its log time is earlier than before
)

var codePattern = regexp.MustCompile(`^[a-z-]{1,32}$`)

// ErrRefusal means that a refusal is malformed or not signed by its region.
var ErrRefusal = errors.New("not a refusal")

// SignedRefusal is a region's signed reason for not cosigning a checkpoint. It proves nothing against the origin, but
// it tells operators where to look.
type SignedRefusal struct {
	_          struct{} `cbor:",toarray"`
	Region     string   // that refuses
	Origin     string   // origin line of the checkpoint
	Document   int64    // version of the federation document that has the cosign key
	Size       int64    // of the checkpoint
	BodyDigest [32]byte // of the checkpoint, see [BodyDigest]
	Code       string   // matches [a-z-]{1,32}
	Detail     string   // one line for people
}

// BodyDigest returns the SHA-256 digest of a checkpoint's body.
func BodyDigest(body []byte) [32]byte { return sha256.Sum256(body) }

func (r *SignedRefusal) check() error {
	name, _, _ := strings.Cut(r.Origin, "/")
	origin := checkpoint.RegionOf(r.Origin)
	detailOK := len(r.Detail) <= DetailBytesMax && utf8.ValidString(r.Detail) &&
		!strings.ContainsFunc(r.Detail, unicode.IsControl)
	switch {
	case !federation.IsName(r.Region) || !federation.IsName(name) || !federation.IsName(origin):
		return fmt.Errorf("%w: region %.70q of origin line %.140q", ErrRefusal, r.Region, r.Origin)
	case r.Region == origin:
		return fmt.Errorf("%w: region %q refuses its own checkpoint", ErrRefusal, r.Region)
	case r.Document < 1 || r.Size < 1:
		return fmt.Errorf("%w: document %d, size %d", ErrRefusal, r.Document, r.Size)
	case !codePattern.MatchString(r.Code):
		return fmt.Errorf("%w: code %.40q does not match %s", ErrRefusal, r.Code, codePattern)
	case !detailOK:
		return fmt.Errorf("%w: the detail must be at most %d bytes without control characters",
			ErrRefusal, DetailBytesMax)
	}

	return nil
}

// signed returns the refusal in core deterministic CBOR, and the digest to sign: BLAKE3-256("bizra-refusal-v1:" ‖
// CBOR).
func (r *SignedRefusal) signed() (content []byte, digest [32]byte, err error) {
	if err := r.check(); err != nil {
		return nil, digest, err
	}
	content = Marshal(r)
	return content, blake3.Sum256(append([]byte(refusalDomain), content...)), nil
}

// Sign encodes the refusal, signed with the region's cosign key: a version byte, 64 bytes of signature, CBOR.
func (r *SignedRefusal) Sign(cosign pci.Signer) ([]byte, error) {
	content, digest, err := r.signed()
	if err != nil {
		return nil, err
	}
	sig, err := cosign.Sign(digest[:])
	if err != nil {
		return nil, fmt.Errorf("sign a refusal: %w", err)
	}
	return append(append([]byte{refusalVersion}, sig[:]...), content...), nil
}

// OpenRefusal decodes a refusal and verifies its signature. An error wraps [ErrRefusal] or [ErrOtherDocument].
func OpenRefusal(data []byte, doc *federation.Document) (*SignedRefusal, error) {
	const head = 1 + ed25519.SignatureSize
	if len(data) <= head || len(data) > RefusalBytesMax {
		return nil, fmt.Errorf("%w: it has %d bytes, not %d to %d", ErrRefusal, len(data), head+1, RefusalBytesMax)
	}
	if data[0] != refusalVersion {
		return nil, fmt.Errorf("%w: version %d is not supported, only %d", ErrRefusal, data[0], refusalVersion)
	}

	r := &SignedRefusal{}
	if err := Unmarshal(data[head:], r, ErrRefusal); err != nil {
		return nil, err
	}

	_, digest, err := r.signed()
	if err != nil {
		return nil, err
	}
	if name, _, _ := strings.Cut(r.Origin, "/"); name != doc.Name || r.Document != doc.Version {
		return nil, fmt.Errorf("refusal of %q: %w: version %d of %q", r.Origin, ErrOtherDocument, r.Document, name)
	}

	region, known := doc.Region(r.Region)
	if !known || !ed25519.Verify(region.CosignKey[:], digest[:], data[1:head]) {
		return nil, fmt.Errorf("%w: it is not signed by region %q", ErrRefusal, r.Region)
	}
	return r, nil
}
