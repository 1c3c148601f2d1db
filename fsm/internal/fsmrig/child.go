package fsmrig

import (
	"fmt"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// Child is a child federation with all its keys, and the rig of the region in which it is registered.
type Child struct {
	*fsmtest.Child
	Parent *Rig
}

// RegisterChild creates a child federation with a number of regions, and submits its registration.
func (r *Rig) RegisterChild(name string, regions int, change ...func(*federation.Document)) Child {
	r.T.Helper()
	c := Child{Child: fsmtest.NewChild(name, regions, change...), Parent: r}
	r.SubmitExpect(pci.Success, r.RegisterChildProof(name, c.Document))
	return c
}

// RegisterChildProof returns the operator's child.register. Unlike [entry.RegisterChildData], it does not check the
// size of the document.
func (r *Rig) RegisterChildProof(name string, d *federation.Document) *pci.Envelope {
	r.T.Helper()
	document, err := pci.Parse(d.Canonical(), pci.Limits{})
	if err != nil {
		r.T.Fatal(err)
	}
	return r.OperatorProof(action.ChildRegister, map[string]any{"region": "a", "child": name, "document": document})
}

// RemoveChildProof returns the operator's child.remove.
func (r *Rig) RemoveChildProof(name string) *pci.Envelope {
	return r.OperatorProof(action.ChildRemove, map[string]any{"region": "a", "child": name})
}

// Signer returns the signer with which a region of the child submits proofs to the parent.
func (c Child) Signer(region string) *fsmtest.Sender {
	return c.Sender(region, c.Parent.Fed.Document, c.Parent.Now)
}

// NextAnchorProof grows the ledger of a region of the child, and returns a valid child.anchor for it.
func (c Child) NextAnchorProof(region string) *pci.Envelope {
	return c.Anchor(region, c.Parent.Fed.Document, "a", c.Parent.Now)
}

// AnchorProof returns a region's child.anchor with any certificate and consistency proof.
func (c Child) AnchorProof(region string, certificate []byte, proof []merkle.Hash) *pci.Envelope {
	return c.Signer(region).Sign(action.ChildAnchor, entry.AnchorData("a", c.Name, certificate, proof), "")
}

// NextAdoption returns the child's next document and its adoption. The smallest quorum of regions signs the adoption,
// or the operator if there is only one region.
func (c Child) NextAdoption(change func(*federation.Document)) (*fsmtest.Federation, *entry.Adoption) {
	next := c.Next(change)
	a := &entry.Adoption{Version: next.Document.Version, Document: next.Document.Canonical()}
	if n := len(c.Document.Regions); n > 1 {
		v := federation.Vote{Version: a.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
		a.Decision = &federation.Decision{
			Version:      v.Version,
			Round:        1,
			Digest:       v.Digest,
			Endorsements: Endorse(c.Federation, v, c.Document.RegionNames()[:federation.DecisionQuorum(n)]...),
		}
	} else {
		a.Proof = c.Operator("a", c.Parent.Now).Sign(action.FederationAdopt, next.Adopts(), "")
	}

	return next, a
}

// AdoptProof returns the child.adopt with which a region reports an adoption to the parent.
func (c Child) AdoptProof(region string, a *entry.Adoption) *pci.Envelope {
	c.Parent.T.Helper()
	data, err := entry.AdoptChildData("a", c.Name, a)
	if err != nil {
		c.Parent.T.Fatal(err)
	}
	return c.Signer(region).Sign(action.ChildAdopt, data, "")
}

// Adopt submits the child's next document to the parent. The child then signs under it, with the private keys of
// [NewRegionKeys] in the regions that got them.
func (c Child) Adopt(change func(*federation.Document)) {
	c.Parent.T.Helper()
	next, a := c.NextAdoption(change)
	c.Parent.SubmitExpect(pci.Success, c.AdoptProof("a", a))
	c.Federation = next
	for _, r := range next.Document.Regions {
		if label := fmt.Sprint(r.Name, next.Document.Version); r.CosignKey == fsmtest.Key(label+"cosign").Public() {
			c.LogKeys[r.Name], c.Cosign[r.Name] = fsmtest.Key(label+"log"), fsmtest.Key(label+"cosign")
		}
	}
}
