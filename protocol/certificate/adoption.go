package certificate

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// isEarlierWithSameKeys reports whether a checkpoint names an earlier version of a document, with the same regions and
// keys.
func isEarlierWithSameKeys(c *checkpoint.Checkpoint, doc *federation.Document) bool {
	return c.Document < doc.Version && checkKeys(c, doc) == nil
}

// followBundleDocuments returns the trusted document, or the later one to which a bundle's documents lead. They end
// with the one that the checkpoint names. Each must follow the one before it, also those that are older than the
// trusted one: no part of a bundle can be changed unnoticed.
func followBundleDocuments(
	trusted *federation.Document, point *checkpoint.Checkpoint, documents []entry.Adoption,
) (*federation.Document, error) {
	if len(documents) == 0 {
		return trusted, nil
	}

	client := NewClient(trusted)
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

	if client.last.Version != point.Document {
		return nil, fmt.Errorf("the federation documents in the bundle end at version %d, "+
			"but the certificate references version %d",
			client.last.Version, point.Document)
	}
	if client.last.Digest() != point.DocumentDigest {
		return nil, fmt.Errorf("%w: version %d in the bundle differs from the one that its certificate references",
			ErrOtherDocument, client.last.Version)
	}
	return client.Latest().document, nil
}

// beginBundleHistory begins with the first document of a bundle. It comes without signatures, because it only serves to
// check the second.
func (c *Client) beginBundleHistory(a *entry.Adoption) error {
	if a.Decision != nil || a.Proof != nil {
		return errors.New("the first federation document must not have signatures")
	}

	first, err := a.Parse()
	if err != nil {
		return err
	}
	return c.Begin(first)
}
