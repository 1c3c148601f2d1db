package certificate

import (
	"bytes"
	"errors"
	"fmt"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// NoteBytesMax is the maximum size of a certificate: a body and 100 signature lines, the most that the note format
// allows. This is enough for 149 regions.
const NoteBytesMax = checkpoint.BodyBytesMax + 1 + signaturesMax*LineBytesMax

const signaturesMax = 100

var (
	// ErrCertificate indicates that a note is not a valid certificate.
	ErrCertificate = errors.New("invalid certificate")
	// ErrOtherDocument indicates that a statement was issued under a different federation document. It may be valid
	// under that document.
	ErrOtherDocument = errors.New("issued under a different federation document")
	// ErrNoQuorum is returned by [Assemble] if there are too few valid cosignatures.
	ErrNoQuorum = errors.New("not enough cosignatures for a quorum")
)

// CheckDocument returns an error if c was issued under a federation document other than doc.
func CheckDocument(c *checkpoint.Checkpoint, doc *federation.Document) error {
	if c.Federation() != doc.Name {
		return fmt.Errorf("%w: it belongs to federation %q, not to %q", ErrOtherDocument, c.Federation(), doc.Name)
	}
	if c.Document != doc.Version || c.DocumentDigest != doc.Digest() {
		return fmt.Errorf("%w: it references version %d with digest %x, "+
			"but the provided federation document has version %d and digest %x",
			ErrOtherDocument, c.Document, c.DocumentDigest, doc.Version, doc.Digest())
	}
	return nil
}

// Policy returns the torchwood.VerifyCheckpoint policy for a region's certificates. It requires the region's origin
// line, which names its ledger, a signature by its log key, and cosignatures from enough other regions to complete a
// quorum. [Verify] is stricter.
func Policy(doc *federation.Document, region string) (torchwood.Policy, error) {
	origin, known := doc.Region(region)
	if !known {
		return nil, fmt.Errorf("%w: the federation document has no region %q", ErrCertificate, region)
	}

	log, err := checkpoint.Verifier(doc.OriginLine(region), origin.LogKey)
	if err != nil {
		return nil, err
	}

	others := make([]torchwood.Policy, 0, len(doc.Regions))
	for i := range doc.Regions {
		if r := &doc.Regions[i]; r.Name != region {
			v, err := CosignVerifier(doc.OriginLine(r.Name), r.CosignKey)
			if err != nil {
				return nil, err
			}
			others = append(others, torchwood.SingleVerifierPolicy(v))
		}
	}

	needed := federation.Quorum(len(doc.Regions)) - 1

	// torchwood panics if the threshold is out of range.
	if needed < 0 || needed > len(others) || needed+1 > signaturesMax {
		return nil, fmt.Errorf("%w: a quorum of %d of %d regions is impossible",
			ErrCertificate, needed+1, len(doc.Regions))
	}

	// All three are required: the origin line, the origin's signature, and enough cosignatures.
	return torchwood.ThresholdPolicy(3, torchwood.OriginPolicy(log.Name()), torchwood.SingleVerifierPolicy(log),
		torchwood.ThresholdPolicy(needed, others...)), nil
}

// Assemble builds a certificate from a checkpoint note, which the ledger's own region (the origin) has signed, and the
// other regions' cosignature lines, keyed by region. It skips invalid lines, because a single one would invalidate the
// whole note. It includes exactly as many signatures as a quorum requires, selected in order of region name, and
// returns [ErrNoQuorum] if there are too few.
func Assemble(checkpointNote []byte, lines map[string][]byte, doc *federation.Document) ([]byte, error) {
	point, body, err := readBody(checkpointNote, doc)
	if err != nil {
		return nil, fmt.Errorf("assemble certificate: %w", err)
	}

	origin, known := doc.Region(point.Region())
	if !known {
		return nil, fmt.Errorf("assemble certificate: the federation document has no region %q", point.Region())
	}
	if _, err := checkpoint.Open(checkpointNote, point.OriginLine, origin.LogKey); err != nil {
		return nil, fmt.Errorf("assemble certificate: %w", err)
	}

	// The origin's own signature counts toward the quorum.
	needed := federation.Quorum(len(doc.Regions)) - 1
	certificate := bytes.Clone(checkpointNote)
	var lineErrs []error
	for i := range doc.Regions {
		line, hasLine := lines[doc.Regions[i].Name]
		if !hasLine || needed == 0 {
			continue
		}
		if _, err := checkCosignatureLine(point, body, line, doc, doc.Regions[i].Name); err != nil {
			lineErrs = append(lineErrs, err)
			continue
		}
		certificate = append(certificate, line...)
		needed--
	}

	if needed > 0 {
		tooFew := fmt.Errorf("assemble certificate of %q at size %d: %w: %d more needed",
			point.OriginLine, point.Size, ErrNoQuorum, needed)
		return nil, errors.Join(append([]error{tooFew}, lineErrs...)...)
	}
	if _, _, err := Verify(certificate, doc); err != nil {
		return nil, fmt.Errorf("assemble certificate: %w", err)
	}
	return certificate, nil
}

// readBody parses the checkpoint in a signed note, and checks that it references the federation document doc. It
// returns the checkpoint and its body, without verifying any signatures.
func readBody(signed []byte, doc *federation.Document) (*checkpoint.Checkpoint, []byte, error) {
	c, err := checkpoint.ParseUnverified(signed)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	body := c.Body()
	return c, body, CheckDocument(c, doc)
}

// Verify verifies a certificate against the federation document. The certificate must contain the signature of the
// origin followed by exactly quorum-1 cosignatures from distinct regions sorted by name, and nothing else. Verify
// returns the checkpoint and the names of the cosigning regions. Any error wraps [ErrCertificate] or
// [ErrOtherDocument].
//
// Verify is intended for votes under the active document. To decide whether to trust a peer's data, use a [Client].
func Verify(certificate []byte, doc *federation.Document) (*checkpoint.Checkpoint, []string, error) {
	c, _, err := readBody(certificate, doc)
	if err != nil {
		return nil, nil, err
	}
	cosigners, err := c.CheckQuorum(certificate, doc)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	return c, cosigners, nil
}

// VerifyKeys verifies that a certificate belongs to the region's current generation, its ledger since the last
// recovery, and was signed by a quorum using the keys in doc. Unlike [Verify], it accepts a certificate that references
// a different version of the document, and ignores signatures by other keys. Any error wraps [ErrCertificate].
//
// A region uses it to learn how much of its own ledger was attested, even if it has lost the entries that changed the
// federation document.
func VerifyKeys(certificate []byte, doc *federation.Document, region string) (*checkpoint.Checkpoint, error) {
	c, err := checkpoint.ParseUnverified(certificate)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCertificate, err)
	}

	policy, err := Policy(doc, region)
	if err != nil {
		return nil, err
	}
	if _, _, err := torchwood.VerifyCheckpoint(certificate, policy); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	return c, nil
}
