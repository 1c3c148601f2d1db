package certificate

import (
	"bytes"
	"errors"
	"fmt"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// NoteBytesMax limits a certificate: a body and 100 signature lines, the maximum of the note format. That is enough for
// 149 regions.
const NoteBytesMax = checkpoint.BodyBytesMax + 1 + signaturesMax*LineBytesMax

const signaturesMax = 100

var (
	// ErrCertificate means that a note is not a valid certificate.
	ErrCertificate = errors.New("not a certificate")
	// ErrOtherDocument means that a statement was made under another federation document, under which it may be valid.
	ErrOtherDocument = errors.New("made under another federation document")
	// ErrNoQuorum is returned by [Assemble] if there are too few valid cosignatures.
	ErrNoQuorum = errors.New("too few cosignatures for a quorum")
)

// CheckDocument returns an error for a checkpoint under another federation document.
func CheckDocument(c *checkpoint.Checkpoint, doc *federation.Document) error {
	if c.Federation() != doc.Name {
		return fmt.Errorf("%w: it belongs to federation %q, not to %q", ErrOtherDocument, c.Federation(), doc.Name)
	}
	if c.Document != doc.Version || c.DocumentDigest != doc.Digest() {
		return fmt.Errorf("%w: it names version %d with digest %x; the given document has version %d and digest %x",
			ErrOtherDocument, c.Document, c.DocumentDigest, doc.Version, doc.Digest())
	}
	return nil
}

// Policy returns the rule for certificates of a region, for torchwood.VerifyCheckpoint: its origin line, the signature
// of its log key, and cosignatures of a quorum less one of the other regions. [Verify] is stricter.
func Policy(doc *federation.Document, region string) (torchwood.Policy, error) {
	origin, known := doc.Region(region)
	if !known {
		return nil, fmt.Errorf("%w: the document has no region %q", ErrCertificate, region)
	}

	log, err := checkpoint.Verifier(doc.Origin(region), origin.LogKey)
	if err != nil {
		return nil, err
	}

	others := make([]torchwood.Policy, 0, len(doc.Regions))
	for i := range doc.Regions {
		if r := &doc.Regions[i]; r.Name != region {
			v, err := CosignVerifier(doc.Origin(r.Name), r.CosignKey)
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

	return torchwood.ThresholdPolicy(3, torchwood.OriginPolicy(log.Name()), torchwood.SingleVerifierPolicy(log),
		torchwood.ThresholdPolicy(needed, others...)), nil
}

// Assemble makes a certificate from a checkpoint note and the cosignature lines of other regions, by region. Invalid
// lines are left out, because one would make the whole note invalid. It uses exactly as many signatures as a quorum
// needs, the first by region name, and returns [ErrNoQuorum] if there are not enough.
func Assemble(checkpointNote []byte, lines map[string][]byte, doc *federation.Document) ([]byte, error) {
	point, body, err := readBody(checkpointNote, doc)
	if err != nil {
		return nil, fmt.Errorf("assemble a certificate: %w", err)
	}

	origin, known := doc.Region(point.Region())
	if !known {
		return nil, fmt.Errorf("assemble a certificate: the document has no region %q", point.Region())
	}
	if _, err := checkpoint.Open(checkpointNote, point.Origin, origin.LogKey); err != nil {
		return nil, fmt.Errorf("assemble a certificate: %w", err)
	}

	needed := federation.Quorum(len(doc.Regions)) - 1
	made := bytes.Clone(checkpointNote)
	var faults []error
	for i := range doc.Regions {
		line, given := lines[doc.Regions[i].Name]
		if !given || needed == 0 {
			continue
		}
		if _, err := checkLine(point, body, line, doc, doc.Regions[i].Name); err != nil {
			faults = append(faults, err)
			continue
		}
		made = append(made, line...)
		needed--
	}

	if needed > 0 {
		tooFew := fmt.Errorf("assemble a certificate of %q at size %d: %w: %d more needed",
			point.Origin, point.Size, ErrNoQuorum, needed)
		return nil, errors.Join(append([]error{tooFew}, faults...)...)
	}
	if _, _, err := Verify(made, doc); err != nil {
		return nil, fmt.Errorf("assemble a certificate: %w", err)
	}
	return made, nil
}

// readBody returns the checkpoint of a signed note and its text, without checking signatures.
func readBody(text []byte, doc *federation.Document) (*checkpoint.Checkpoint, []byte, error) {
	c, err := checkpoint.ParseUnverified(text)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	body := c.Body()
	return c, body, CheckDocument(c, doc)
}

// Verify verifies a certificate with the federation document. It must contain the origin's signature, then exactly one
// cosignature less than the quorum, of different regions sorted by name, and nothing else. It returns the checkpoint
// and the names of the regions that cosigned. An error wraps [ErrCertificate] or [ErrOtherDocument].
//
// It is for votes under the active document. To decide whether to trust a peer's data, use a [Client].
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

// VerifyKeys verifies that a certificate belongs to the current generation of a region, and that a quorum has signed it
// with the keys in the document. Unlike [Verify], it accepts a certificate that names another version of the document,
// and ignores signatures of other keys. An error wraps [ErrCertificate].
//
// It tells a region what was attested of its own ledger, even if it has forgotten a change of the document.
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
