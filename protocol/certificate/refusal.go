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

// Refusal limits.
const (
	RefusalBytesMax = 1024
	DetailBytesMax  = 512
	refusalVersion  = 1
	refusalDomain   = "bizra-refusal-v1:"
)

// Refusal codes explain why a region did not cosign. Any other code that matches [a-z-]{1,32} is also valid.
const (
	RefusedDiverged     = "diverged"      // replay produced a different outcome, root or state
	RefusedNotExtending = "not-extending" // the checkpoint does not extend this region's lock
	RefusedUnproven     = "unproven"      // no peer supplied the hashes linking it to this region's lock
	RefusedEvidence     = "evidence"      // the origin signed two conflicting checkpoints
	RefusedEntry        = "entry"         // an entry is malformed or its signature is invalid
	RefusedTime         = "time"          // the checkpoint's log time went backward
)

var codePattern = regexp.MustCompile(`^[a-z-]{1,32}$`)

// ErrRefusal indicates that a refusal is malformed or was not signed by its region.
var ErrRefusal = errors.New("invalid refusal")

// SignedRefusal is a region's signed reason for not cosigning a checkpoint. It is not evidence against the origin, but
// it helps operators diagnose the problem.
type SignedRefusal struct {
	_          struct{} `cbor:",toarray"`
	Region     string   // the refusing region
	OriginLine string   // origin line of the checkpoint
	Document   int64    // version of the federation document that lists the cosign key
	Size       int64    // checkpoint size
	BodyDigest [32]byte // digest of the checkpoint body; see [BodyDigest]
	Code       string   // matches [a-z-]{1,32}
	Detail     string   // one-line, human-readable explanation
}

// BodyDigest returns the SHA-256 digest of a checkpoint's body.
func BodyDigest(body []byte) [32]byte { return sha256.Sum256(body) }

// validate checks the form of a refusal, a region's statement of why it did not cosign another's checkpoint. It returns
// an error that wraps [ErrRefusal] if a field is malformed, or if a region refuses its own checkpoint.
func (r *SignedRefusal) validate() error {
	// The origin line names the checkpoint's ledger, as <federation>/<region>.
	name, _, _ := strings.Cut(r.OriginLine, "/")
	origin := checkpoint.RegionOf(r.OriginLine)
	detailOK := len(r.Detail) <= DetailBytesMax && utf8.ValidString(r.Detail) &&
		!strings.ContainsFunc(r.Detail, unicode.IsControl)
	switch {
	case !federation.IsName(r.Region) || !federation.IsName(name) || !federation.IsName(origin):
		return fmt.Errorf("%w: region %.70q of origin line %.140q", ErrRefusal, r.Region, r.OriginLine)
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

// contentAndDigest validates the refusal and returns its core deterministic CBOR encoding, along with the digest to
// sign: BLAKE3-256("bizra-refusal-v1:" ‖ CBOR).
func (r *SignedRefusal) contentAndDigest() (content []byte, digest [32]byte, err error) {
	if err := r.validate(); err != nil {
		return nil, digest, err
	}
	content = Marshal(r)
	return content, blake3.Sum256(append([]byte(refusalDomain), content...)), nil
}

// Sign signs a region's refusal to cosign a checkpoint with its cosign key, and returns its encoding: a version byte, a
// 64-byte signature and the CBOR content.
func (r *SignedRefusal) Sign(cosign pci.Signer) ([]byte, error) {
	content, digest, err := r.contentAndDigest()
	if err != nil {
		return nil, err
	}
	sig, err := cosign.Sign(digest[:])
	if err != nil {
		return nil, fmt.Errorf("sign a refusal: %w", err)
	}
	return append(append([]byte{refusalVersion}, sig[:]...), content...), nil
}

// OpenRefusal decodes a refusal, a region's statement of why it did not cosign a checkpoint, and verifies its signature
// with the keys in the federation document doc. Any error wraps [ErrRefusal] or [ErrOtherDocument].
func OpenRefusal(data []byte, doc *federation.Document) (*SignedRefusal, error) {
	const headerBytes = 1 + ed25519.SignatureSize
	if len(data) <= headerBytes || len(data) > RefusalBytesMax {
		return nil, fmt.Errorf("%w: size is %d bytes, must be %d to %d",
			ErrRefusal, len(data), headerBytes+1, RefusalBytesMax)
	}
	if data[0] != refusalVersion {
		return nil, fmt.Errorf("%w: unsupported version %d (expected %d)", ErrRefusal, data[0], refusalVersion)
	}

	r := &SignedRefusal{}
	if err := Unmarshal(data[headerBytes:], r, ErrRefusal); err != nil {
		return nil, err
	}

	_, digest, err := r.contentAndDigest()
	if err != nil {
		return nil, err
	}
	if name, _, _ := strings.Cut(r.OriginLine, "/"); name != doc.Name || r.Document != doc.Version {
		return nil, fmt.Errorf("refusal of %q: %w: version %d of %q", r.OriginLine, ErrOtherDocument, r.Document, name)
	}

	region, known := doc.Region(r.Region)
	if !known || !ed25519.Verify(region.CosignKey[:], digest[:], data[1:headerBytes]) {
		return nil, fmt.Errorf("%w: it is not signed by region %q", ErrRefusal, r.Region)
	}
	return r, nil
}
