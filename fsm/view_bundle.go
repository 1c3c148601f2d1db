package fsm

import (
	"slices"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Bundle returns the bundle of an entry under the certificate of a seal, which must cover the entry.
func (v *View) Bundle(seal *entry.Seal, index int64) (*certificate.Bundle, error) {
	c, err := v.AnchorChain(seal)
	if err != nil {
		return nil, err
	}
	entry, err := v.IncludedEntry(index, seal.Size)
	return c.Bundle(entry), err
}

// AnchorChain returns the anchor chain of a root federation: the seal's certificate with its documents, and no anchors.
func (v *View) AnchorChain(seal *entry.Seal) (c *certificate.AnchorChain, err error) {
	c = new(certificate.AnchorChain)
	c.Certificate, err = v.Certificate(seal.Number)
	if err == nil {
		c.Documents, err = listBundleDocuments(v, seal.Document)
	}
	return c, err
}

// listBundleDocuments returns the chain of federation documents up to version, oldest first, for a bundle. If they
// exceed [certificate.DocumentsBytesMax], it omits the oldest ones. It returns nil if the ledger adopted none.
func listBundleDocuments(view *View, version int64) (list []entry.Adoption, err error) {
	size := 0
	add := func(a *entry.Adoption) bool {
		size += len(a.Document)
		if size > certificate.DocumentsBytesMax {
			return false
		}
		list = append(list, *a)
		return true
	}

	// The adoptions come latest first.
	err = view.Documents().Adoptions(func(a *entry.Adoption) bool {
		if a.Version > version {
			return true
		}
		return add(a)
	})
	if err != nil || len(list) == 0 {
		return nil, err
	}

	oldest, err := federation.Parse(list[len(list)-1].Document)
	if err != nil {
		return nil, err
	}

	predecessor, err := view.Documents().Text(oldest.Previous)
	if err != nil {
		return nil, err
	}

	// The document before the oldest adoption has the keys that signed it. Without that document, nothing in the bundle
	// can verify the signatures, so they are omitted.
	fits := add(&entry.Adoption{Version: oldest.Version - 1, Document: predecessor})
	if !fits {
		first := &list[len(list)-1]
		first.Decision = nil
		first.Proof = nil
	}

	slices.Reverse(list)
	return list, nil
}

// IncludedEntry returns an entry with its inclusion proof in the tree of the given size. The view's ledger may be
// longer.
func (v *View) IncludedEntry(index, size int64) (in certificate.Included, err error) {
	in.Index = index
	if in.Data, err = v.Ledger().Entry(index); err != nil {
		return in, err
	}
	in.Path, err = v.Ledger().InclusionProof(index, size)
	return in, err
}
