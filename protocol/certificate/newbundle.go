package certificate

import (
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/federation"
)

// NewBundle returns the bundle of an entry under the certificate of a seal, which must cover the entry.
func NewBundle(v *fsm.View, seal *fsm.Seal, index int64) (*Bundle, error) {
	c, err := NewAnchorChain(v, seal)
	if err != nil {
		return nil, err
	}
	entry, err := Include(v.Ledger(), index, seal.Size)
	return c.Bundle(entry), err
}

// NewAnchorChain returns the chain of a root: the certificate of a seal with its documents, and no anchors.
func NewAnchorChain(v *fsm.View, seal *fsm.Seal) (c *AnchorChain, err error) {
	c = new(AnchorChain)
	c.Certificate, err = v.Certificate(seal.Number)
	if err == nil {
		c.Documents, err = documentsFor(v, seal.Document)
	}
	return c, err
}

// documentsFor returns the documents of a bundle whose certificate names a version. If they do not fit, it leaves out
// the oldest ones.
func documentsFor(view *fsm.View, version int64) (list []fsm.Adoption, err error) {
	size := 0
	add := func(a *fsm.Adoption) bool {
		size += len(a.Document)
		if size > DocumentsBytesMax {
			return false
		}
		list = append(list, *a)
		return true
	}

	// The adoptions come newest first.
	err = view.Adoptions(func(a *fsm.Adoption) bool {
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

	before, err := view.DocumentText(oldest.Previous)
	if err != nil {
		return nil, err
	}

	// The document before the oldest adoption has the keys that signed it. Without that document, nothing in the
	// bundle can verify the signatures, so they are left out.
	fits := add(&fsm.Adoption{Version: oldest.Version - 1, Document: before})
	if !fits {
		first := &list[len(list)-1]
		first.Decision = nil
		first.Proof = nil
	}

	slices.Reverse(list)
	return list, nil
}
