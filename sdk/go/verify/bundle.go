package verify

import (
	"crypto/subtle"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// ErrDocument indicates a document that cannot be read, or has another digest than expected.
var ErrDocument = errors.New("not the federation document that is trusted")

// Trust is a federation document that the caller trusts.
type Trust struct{ document *federation.Document }

// Digest returns the document's digest: 64 hexadecimal digits.
func (t *Trust) Digest() string {
	d := t.document.Digest()
	return hex.EncodeToString(d[:])
}

// NewTrust reads a federation document and compares it with a digest of 64 hexadecimal digits. Use "" as the digest
// only if you trust the source of the document. The error matches [ErrDocument].
func NewTrust(document []byte, digest string) (*Trust, error) {
	doc, err := federation.Parse(document)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDocument, err)
	}
	t := &Trust{doc}
	if digest != "" && subtle.ConstantTimeCompare([]byte(t.Digest()), []byte(digest)) != 1 {
		return nil, fmt.Errorf("%w: its digest is %s, not %.64s", ErrDocument, t.Digest(), digest)
	}
	return t, nil
}

// Verify checks the bundle of an entry of the trusted federation. It always returns a report, which says how much of
// the bundle is valid. If the bundle is not valid, or its entry is of a federation below the trusted one, the error
// matches [certificate.ErrInvalid].
func (t *Trust) Verify(data []byte) (*certificate.BundleReport, error) {
	return t.VerifyOf(data, "")
}

// VerifyOf is like [Trust.Verify], but accepts only an entry of one ledger, such as "world/a > acme > acme/eu".
// A federation below the trusted one has its own rules and agents, so never take the ledger's name from the bundle.
func (t *Trust) VerifyOf(data []byte, ledger string) (*certificate.BundleReport, error) {
	v := certificate.VerifyBundleOf(data, t.document, ledger)
	err := v.Err()
	return v, err
}

// DocumentVersion returns the version of doc's federation that a bundle names. It verifies nothing. known is false if
// it names none.
func DocumentVersion(data []byte, doc *federation.Document) (version int64, known bool) {
	b, err := certificate.ParseBundle(data)
	if err != nil {
		return 0, false
	}

	path, _ := b.Chain().Path() // a broken chain has no levels
	for _, l := range path {
		// Several levels may have the federation's name. The first one counts, unless one names this very document.
		c := l.Checkpoint
		firstWithName := !known && c.Federation() == doc.Name
		if c.DocumentDigest == doc.Digest() || firstWithName {
			version = c.Document
			known = true
		}
	}

	return version, known
}

// EarlierDocument returns an earlier version of a trusted document. read need not be trusted, because each version has
// the digest of the one before. Keys that were replaced since that version can forge a bundle that is valid under it.
// The error matches [ErrDocument].
func EarlierDocument(
	doc *federation.Document, version int64, read func(version int64) (*federation.Document, error),
) (*federation.Document, error) {
	for doc.Version > version {
		before, err := read(doc.Version - 1)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDocument, err)
		}
		if before.Digest() != doc.Previous {
			return nil, fmt.Errorf("%w: version %d follows another one", ErrDocument, doc.Version)
		}
		doc = before
	}
	return doc, nil
}

// CheckEvidence checks the evidence against a region, as GET /v1/evidence/{id} returns it, and says what it proves.
// region is "" if the text is something else. An error wraps [certificate.ErrInvalid].
func CheckEvidence(text []byte, doc *federation.Document) (region, proves string, err error) {
	var file struct {
		Region   string
		Evidence []byte
	}
	if json.Unmarshal(text, &file) != nil || file.Evidence == nil {
		return "", "", nil //nolint:nilerr // it may be a bundle
	}

	accused, ok := doc.Region(file.Region)
	if !ok {
		return file.Region, "", fmt.Errorf("%w: the document has no region %.63q", certificate.ErrInvalid, file.Region)
	}

	e, err := checkpoint.ParseEvidence(file.Evidence)
	if err == nil {
		err = e.Check(doc.Origin(accused.Name), accused.LogKey)
	}
	if err != nil {
		return file.Region, "", fmt.Errorf("%w: %w", certificate.ErrInvalid, err)
	}

	return file.Region, fmt.Sprintf("region %s signed two checkpoints that contradict each other:\n\n%s\n%s",
		file.Region, e.First, e.Second), nil
}
