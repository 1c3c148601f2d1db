package certificate

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// isEarlierWithSameKeys reports whether checkpoint c references an earlier version of the federation document doc that
// had the same regions and keys as doc.
func isEarlierWithSameKeys(c *checkpoint.Checkpoint, doc *federation.Document) bool {
	return c.Document < doc.Version && checkKeys(c, doc) == nil
}

// followBundleDocuments verifies the chain of federation documents in a bundle, the offline proof of an entry. The
// chain must end with the document that the checkpoint references. It returns the latest trusted document: the end of
// that chain, or trusted if the chain is empty or ends before it.
func followBundleDocuments(
	trusted *federation.Document, point *checkpoint.Checkpoint, documents []entry.Adoption,
) (*federation.Document, error) {
	if len(documents) == 0 {
		return trusted, nil
	}

	// Compare like with like: a header's markets and voters are not read.
	header, _ := federation.Header(trusted.Canonical())
	trusted, err := federation.ParseHeader(header)
	if err != nil {
		return nil, err
	}
	client := NewClient(trusted)

	// Verify every link, even between documents that are older than the trusted one. Otherwise that part of a bundle
	// could be changed unnoticed.
	for i := range documents {
		step := client.Adopt
		if i == 0 {
			step = client.beginBundleHistory
		}
		if err := step(&documents[i]); err != nil {
			return nil, fmt.Errorf(
				"federation document version %d is not a valid successor to the previous one in the bundle: %w",
				documents[i].Version, err)
		}
	}

	if client.historyEnd.Version != point.Document {
		return nil, fmt.Errorf("the federation documents in the bundle end at version %d, "+
			"but the certificate references version %d",
			client.historyEnd.Version, point.Document)
	}
	if client.historyEnd.Digest() != point.DocumentDigest {
		return nil, fmt.Errorf("%w: version %d in the bundle differs from the one that its certificate references",
			ErrOtherDocument, client.historyEnd.Version)
	}
	return client.Latest().document, nil
}

// isLaterWithSameKeys reports whether a bundle's documents end with a later version of doc that has the same regions
// and keys. Call it after [followBundleDocuments], which checks that the checkpoint covers the digest of that version.
func isLaterWithSameKeys(documents []entry.Adoption, doc *federation.Document) bool {
	if len(documents) == 0 {
		return false
	}
	last, err := documents[len(documents)-1].Parse()
	return err == nil && last.Name == doc.Name && last.KeysSince() <= doc.Version && doc.Version < last.Version
}

// beginBundleHistory starts the light client's chain of federation documents at the first one in a bundle, the offline
// proof of an entry. That document only serves to verify the second one, so it must not have signatures.
func (c *Client) beginBundleHistory(a *entry.Adoption) error {
	// The bundle lacks the preceding document, so nothing could verify these signatures.
	if a.Decision != nil || a.Proof != nil {
		return errors.New("the first federation document must not have signatures")
	}

	first, err := a.Parse()
	if err != nil {
		return err
	}
	return c.Begin(first)
}
