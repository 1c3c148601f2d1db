package certificate

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
)

// CheckAdoption verifies that a document replaced was, and returns it. A quorum of the regions must have chosen it, or
// a proof must adopt it: see [fsm.CheckAdoptionProof]. To follow documents from a trusted one, use a [Chain].
func CheckAdoption(was *federation.Document, a *fsm.Adoption) (*federation.Document, error) {
	return a.Check(was)
}

// ErrRemoval means that a verifier relies on two regions, and the recovery key of one has removed the other. That is
// allowed if the other never voted, but no signature can prove it.
var ErrRemoval = errors.New("the recovery key of one region removed the other region, " +
	"and nothing proves that it never voted: get the newest document from a source that you trust")

// Chain follows the versions of a federation document. Use one Chain for all versions of a ledger or a bundle.
type Chain struct {
	// alone is true if the verifier relied on one region alone before the last change. That region could have added any
	// other, so it may also remove it again.
	alone bool
}

// Next is [CheckAdoption] for a verifier who trusts a document, which may be nil. It also returns [ErrRemoval]. The
// caller must check that the trusted document is one of the chain.
func (c *Chain) Next(trusted, was *federation.Document, a *fsm.Adoption) (*federation.Document, error) {
	next, err := CheckAdoption(was, a)
	if err != nil {
		return nil, err
	}

	// A trusted document of this or a later version vouches for the change, so it needs no other proof.
	vouched := trusted != nil && trusted.Version >= next.Version
	isRemoval := a.Proof != nil && len(was.Regions) > 1
	if isRemoval && !c.alone && !vouched {
		return nil, ErrRemoval
	}
	c.alone = len(was.Regions) == 1 && !vouched
	return next, nil
}

// hasSameKeys reports whether a checkpoint names an earlier version of a document, with the same regions and keys.
func hasSameKeys(c *checkpoint.Checkpoint, doc *federation.Document) bool {
	return c.Federation() == doc.Name && doc.KeysSince() <= c.Document && c.Document < doc.Version
}

// follow returns the trusted document, or the later one to which a bundle's documents lead. They end with the one that
// the checkpoint names. Each must follow the one before it, also those that are older than the trusted one: no part of
// a bundle can be changed unnoticed.
func follow(
	trusted *federation.Document, point *checkpoint.Checkpoint, documents []fsm.Adoption,
) (*federation.Document, error) {
	var chain Chain
	doc := trusted
	var last *federation.Document
	for i := range documents {
		next, err := chain.inBundle(trusted, last, &documents[i])
		if err != nil {
			return nil, fmt.Errorf(
				"version %d of the federation document cannot come after the one before it in the bundle: %w",
				documents[i].Version, err)
		}
		if next.Version == trusted.Version && next.Digest() != trusted.Digest() {
			return nil, fmt.Errorf("%w: the bundle has another version %d than the given one",
				ErrOtherDocument, next.Version)
		}

		// Trust begins at the trusted version, and passes from there to each successor.
		if next.Version == trusted.Version || doc == last {
			doc = next
		}
		last = next
	}

	if last != nil && last.Version != point.Document {
		return nil, fmt.Errorf("the documents in the bundle end with version %d, but the certificate names version %d",
			last.Version, point.Document)
	}
	if last != nil && last.Digest() != point.DocumentDigest {
		return nil, fmt.Errorf("%w: the bundle has another version %d than its certificate names",
			ErrOtherDocument, last.Version)
	}
	return doc, nil
}

// inBundle returns the next document of a bundle. The first one comes without signatures, because it only serves to
// check the second.
func (c *Chain) inBundle(trusted, last *federation.Document, a *fsm.Adoption) (*federation.Document, error) {
	switch signed := a.Decision != nil || a.Proof != nil; {
	case last != nil:
		return c.Next(trusted, last, a)
	case signed:
		return nil, errors.New("the first document must have no signatures")
	default:
		return a.Parse()
	}
}
