package fsm

import (
	"slices"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Bundle returns what an offline verifier needs for the entry at index: the entry, its inclusion proof in the given
// checkpoint, and that checkpoint's certificate. The checkpoint must cover the entry.
func (v *View) Bundle(unsigned *entry.UnsignedCheckpoint, index int64) (*certificate.Bundle, error) {
	c, err := v.AnchorChain(unsigned)
	if err != nil {
		return nil, err
	}
	entry, err := v.IncludedEntry(index, unsigned.Size)
	return c.Bundle(entry), err
}

// AnchorChain returns what lets an offline verifier trust a checkpoint of this ledger: the signatures of a quorum of
// regions, and the federation documents that lead to their keys.
//
// In a tree of federations, such a chain continues with anchors. This chain starts and ends in the same ledger, so it
// has none.
func (v *View) AnchorChain(unsigned *entry.UnsignedCheckpoint) (c *certificate.AnchorChain, err error) {
	c = new(certificate.AnchorChain)
	c.Certificate, err = v.Certificate(unsigned.Number)
	if err == nil {
		c.Documents, err = listBundleDocuments(v, unsigned.Document)
	}
	return c, err
}

// bundleDocumentsMax bounds the signatures that a verifier must check.
const bundleDocumentsMax = 20

// listBundleDocuments returns the federation documents up to version, oldest first, each with the signatures that made
// it active (its adoption). With these, an offline verifier can get from the document that it trusts to the current
// keys. If they exceed the size limit, it omits the oldest ones. It returns nil if the ledger still has its first
// document.
func listBundleDocuments(view *View, version int64) (list []entry.Adoption, err error) {
	size := 0
	add := func(a *entry.Adoption) bool {
		header := a.Header()
		size += len(header.Document)
		if size > certificate.DocumentsBytesMax || len(list) == bundleDocumentsMax {
			return false
		}
		list = append(list, header)
		return true
	}

	// The adoptions come latest first, until the callback returns false.
	err = view.Documents().Adoptions(func(a *entry.Adoption) bool {
		if a.Version > version {
			return true
		}
		return add(a)
	})
	if err != nil || len(list) == 0 {
		return nil, err
	}

	oldest := list[len(list)-1]
	previous, err := federation.PreviousOf(oldest.Document)
	if err != nil {
		return nil, err
	}

	predecessor, err := view.Documents().Text(previous)
	if err != nil {
		return nil, err
	}

	// The document before the oldest adoption has the keys that signed it. Without that document, nothing in the bundle
	// can verify the signatures, so they are omitted.
	fits := add(&entry.Adoption{Version: oldest.Version - 1, Document: predecessor})

	// If no keys have changed since the oldest document, the latest one serves every verifier that the chain would.
	latest, err := list[0].Parse()
	if err != nil {
		return nil, err
	}
	if latest.KeysSince() <= list[len(list)-1].Version {
		list = list[:1]
		fits = false
	}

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
