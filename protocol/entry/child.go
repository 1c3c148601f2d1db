package entry

import (
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// A child is another federation that anchors its certificates in a region's ledger. These limit what it sends.
const (
	ChildRegionsMax       = 32       // in a child's document
	ChildDocumentBytesMax = 40 << 10 // the rest of an envelope has room for the signatures that adopt it
	childNoteBytesMax     = 8 << 10  // enough for a quorum of ChildRegionsMax with the longest names
	childProofHashesMax   = 64
)

// ChildAgentPrefix begins the id of each [ChildAgent], and of no other agent.
const ChildAgentPrefix = "child/"

// ErrChildTooLarge means that a document does not fit a parent: see [FitsParent].
//
//nolint:staticcheck,revive // the text is also the sentence of a receipt
var ErrChildTooLarge = fmt.Errorf(
	"The document of a child has at most %d regions and %d bytes; make it smaller, and register it anew.",
	ChildRegionsMax, ChildDocumentBytesMax)

// FitsParent reports whether a document is small enough for a child. A parent cannot get past a larger version, so a
// federation with a parent must not choose one.
func FitsParent(d *federation.Document) bool {
	return len(d.Canonical()) <= ChildDocumentBytesMax && len(d.Regions) <= ChildRegionsMax
}

// ChildAgent returns the id of the agent, of type SAT, as which a child's region signs its proofs with its cosign key.
// A region does not look such an agent up by its key, so its tokens cannot read what the region's own agents can, such
// as the memories of teams.
func ChildAgent(child, region string) string { return ChildAgentPrefix + child + "/" + region }

// IsChildAgent reports whether an agent id is reserved for the regions of children.
func IsChildAgent(id string) bool { return strings.HasPrefix(id, ChildAgentPrefix) }

// ChildAction is payload.data of the child.* actions. Its documents are not parsed yet, so that a region can check the
// sender's limit first.
type ChildAction struct {
	Name        string                  // under which the child is registered
	Adoption    Adoption                // of child.adopt; child.register has only a document
	Certificate []byte                  // of child.anchor
	Proof       []merkle.Hash           // of child.anchor: the consistency proof from the last anchor
	Patterns    []outcome.ListedPattern // of child.report
}

// ReadChildAction reads payload.data of the action with a name. It reports mistakes with [pci.Object.Failf].
func ReadChildAction(name string, o *pci.Object) ChildAction {
	var c ChildAction
	c.Name = o.Text("child", 63)
	if !federation.IsName(c.Name) {
		o.Failf("data.child must match [a-z0-9.-]{1,63}")
	}

	switch name {
	case action.ChildRegister:
		c.Adoption.readDocument(o)
	case action.ChildAdopt:
		c.Adoption = ReadAdoption(o.Object("adoption"))
	case action.ChildReport:
		c.Patterns = pattern.ReadList(o, "patterns")
	case action.ChildAnchor:
		c.Certificate = []byte(o.Text("certificate", childNoteBytesMax))
		for _, text := range o.Texts("proof", childProofHashesMax, 44) {
			h, ok := pci.DecodeBase64(text)
			if !ok || len(h) != len(merkle.Hash{}) {
				o.Failf("data.proof must have hashes of 32 bytes in base64")
				return c
			}
			c.Proof = append(c.Proof, merkle.Hash(h))
		}
	}
	return c
}

// RegisterChildData returns payload.data of child.register, or [ErrChildTooLarge].
func RegisterChildData(region, child string, d *federation.Document) (map[string]any, error) {
	if !FitsParent(d) {
		return nil, ErrChildTooLarge
	}
	document, err := pci.Parse(d.Canonical(), pci.Limits{})
	return map[string]any{"region": region, "child": child, "document": document}, err
}

// AdoptChildData returns payload.data of child.adopt, or [ErrChildTooLarge].
func AdoptChildData(region, child string, a *Adoption) (map[string]any, error) {
	if len(a.Document) > ChildDocumentBytesMax {
		return nil, ErrChildTooLarge
	}
	adoption, err := pci.Parse(a.AppendCanonical(nil), pci.Limits{})
	return map[string]any{"region": region, "child": child, "adoption": adoption}, err
}

// AnchorData returns payload.data of child.anchor. proof is the consistency proof from the last anchor, and empty for
// the first.
func AnchorData(region, child string, certificate []byte, proof []merkle.Hash) map[string]any {
	hashes := make([]string, len(proof))
	for i, h := range proof {
		hashes[i] = base64.StdEncoding.EncodeToString(h[:])
	}
	return map[string]any{"region": region, "child": child, "certificate": string(certificate), "proof": hashes}
}

// ReadAnchor returns the child's name and its certificate, if the entry is an accepted anchor.
func ReadAnchor(e *Entry) (child string, certificate []byte, ok bool) {
	if !e.Accepted(action.ChildAnchor) {
		return "", nil, false
	}

	anchor, err := readStandalone(e.Envelope, e.Region, ReadChildAction)
	if err != nil {
		return "", nil, false
	}
	return anchor.Name, anchor.Certificate, true
}
