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

// ErrDocument indicates that a federation document cannot be read or does not match the expected digest.
var ErrDocument = errors.New("untrusted federation document")

// Trust is a federation document that the caller trusts.
type Trust struct{ document *federation.Document }

// Digest returns the document's digest: 64 hexadecimal digits.
func (t *Trust) Digest() string {
	d := t.document.Digest()
	return hex.EncodeToString(d[:])
}

// NewTrust parses a federation document and checks it against a digest of 64 hex digits. Pass an empty digest only if
// you trust the document's source. Errors match [ErrDocument].
func NewTrust(document []byte, digest string) (*Trust, error) {
	header, _ := federation.Header(document) // a later release's constitution need not be understood
	doc, err := federation.ParseHeader(header)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDocument, err)
	}
	t := &Trust{doc}
	if digest != "" && subtle.ConstantTimeCompare([]byte(t.Digest()), []byte(digest)) != 1 {
		return nil, fmt.Errorf("%w: got digest %s, expected %.64s", ErrDocument, t.Digest(), digest)
	}
	return t, nil
}

// Verify checks the bundle for an entry in the trusted federation. It always returns a report that shows which parts of
// the bundle are valid. The error matches [certificate.ErrInvalid] if the bundle is invalid or its entry belongs to a
// descendant of the trusted federation.
func (t *Trust) Verify(data []byte) (*certificate.BundleReport, error) {
	return t.VerifyOf(data, "")
}

// VerifyOf is like [Trust.Verify] but accepts only entries from the given ledger, such as "world/a > acme > acme/eu". A
// descendant federation has its own rules and agents, so never take the ledger name from the bundle itself.
func (t *Trust) VerifyOf(data []byte, ledger string) (*certificate.BundleReport, error) {
	v := certificate.VerifyBundleOf(data, t.document, ledger)
	err := v.Err()
	return v, err
}

// DocumentVersion returns the version of doc's federation that a bundle refers to, without verifying the bundle. known
// is false if the bundle specifies no version.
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

// EarlierDocument returns an earlier version of a trusted federation document. read need not be trusted, because each
// version contains the digest of its predecessor. Keys that have been replaced since that version can still forge
// bundles that are valid under it. Errors match [ErrDocument].
func EarlierDocument(
	doc *federation.Document, version int64, read func(version int64) (*federation.Document, error),
) (*federation.Document, error) {
	// Walk back along the hash chain, one version at a time.
	for doc.Version > version {
		before, err := read(doc.Version - 1)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDocument, err)
		}
		if before.Digest() != doc.Previous {
			return nil, fmt.Errorf("%w: version %d has a different predecessor", ErrDocument, doc.Version)
		}
		doc = before
	}
	return doc, nil
}

// CheckEvidence verifies evidence against a region, as returned by GET /v1/evidence/{id}, and describes what it proves.
// region is empty if the input is not evidence. Errors wrap [certificate.ErrInvalid].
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
		return file.Region, "", fmt.Errorf("%w: unknown region %.63q", certificate.ErrInvalid, file.Region)
	}

	e, err := checkpoint.ParseEvidence(file.Evidence)
	if err == nil {
		err = e.Check(doc.OriginLine(accused.Name), accused.LogKey)
	}
	if err != nil {
		return file.Region, "", fmt.Errorf("%w: %w", certificate.ErrInvalid, err)
	}

	return file.Region, fmt.Sprintf("region %s signed two conflicting checkpoints:\n\n%s\n%s",
		file.Region, e.First, e.Second), nil
}
