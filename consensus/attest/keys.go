package attest

import (
	"strings"
	"unicode"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// Keys is a [RegionSigner] that signs with the region's log key and cosign key.
type Keys struct {
	// Region returns the region's name, followed by /<generation> if it has one, as in
	// [federation.Document.OriginLine].
	Region func() string
	// Open returns the keys that the region has in a version of the federation document. It is called for each
	// signature, since a document can give the region new keys.
	Open func(version int64) (log, cosign pci.Signer, err error)
}

// NewKeys returns a signer for a region whose keys stay the same.
func NewKeys(region string, log, cosign pci.Signer) *Keys {
	return &Keys{
		Region: func() string { return region },
		Open:   func(int64) (pci.Signer, pci.Signer, error) { return log, cosign, nil },
	}
}

// Checkpoint implements [RegionSigner]. It signs with the log key that the region has in the federation document that c
// names.
func (k *Keys) Checkpoint(c *checkpoint.Checkpoint) ([]byte, error) {
	log, _, err := k.Open(c.Document)
	if err != nil {
		return nil, err
	}
	return checkpoint.Sign(c, log)
}

// Cosign implements [RegionSigner]. It signs the body of another region's checkpoint, with the cosign key that this
// region has in the federation document that the checkpoint names.
func (k *Keys) Cosign(body []byte, unixSeconds int64) ([]byte, error) {
	c, err := checkpoint.ParseBody(body)
	if err != nil {
		return nil, err
	}
	_, cosign, err := k.Open(c.Document)
	if err != nil {
		return nil, err
	}
	return certificate.Cosign(body, k.Region(), cosign, unixSeconds)
}

// Refuse implements [RegionSigner]. It signs the reason why this region does not cosign another region's checkpoint.
func (k *Keys) Refuse(r Refusal) ([]byte, error) {
	c := r.Checkpoint
	_, cosign, err := k.Open(c.Document)
	if err != nil {
		return nil, err
	}

	// k.Region has the suffix /<generation> once the region has received new keys. A refusal names its signer without
	// it.
	region, _, _ := strings.Cut(k.Region(), "/")
	refusal := certificate.SignedRefusal{
		Region: region, OriginLine: c.OriginLine, Document: c.Document, Size: c.Size,
		BodyDigest: certificate.BodyDigest(c.Body()), Code: r.Code, Detail: sanitizeDetail(r.Detail),
	}
	return refusal.Sign(cosign)
}

// sanitizeDetail makes text valid as the detail of a refusal: one line of UTF-8 without control characters, truncated
// to the maximum length.
func sanitizeDetail(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)

	// Truncation can split a multibyte character.
	return strings.ToValidUTF8(text[:min(len(text), certificate.DetailBytesMax)], "")
}
