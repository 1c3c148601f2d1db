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

// Limits on what a child may send. A child is another federation that anchors its certificates in a region's ledger.
const (
	ChildRegionsMax       = 32       // in a child's document
	ChildDocumentBytesMax = 40 << 10 // the rest of an envelope has room for the signatures that adopt it
	childNoteBytesMax     = 8 << 10  // enough for a quorum of ChildRegionsMax with the longest names
	childProofHashesMax   = 64
)

// ChildAgentPrefix is the ID prefix reserved for child agents; see [ChildAgent].
const ChildAgentPrefix = "child/"

// ErrChildTooLarge indicates that a federation document is too large for a parent to accept; see [FitsParent].
//
//nolint:staticcheck,revive // the text is also the sentence of a receipt
var ErrChildTooLarge = fmt.Errorf(
	"A child's federation document is limited to %d regions and %d bytes. Reduce its size and register it again.",
	ChildRegionsMax, ChildDocumentBytesMax)

// FitsParent reports whether d is small enough to be a child's federation document. A parent cannot advance past a
// larger version, so a federation with a parent must not adopt one.
func FitsParent(d *federation.Document) bool {
	return len(d.Canonical()) <= ChildDocumentBytesMax && len(d.Regions) <= ChildRegionsMax
}

// ChildAgent returns the ID of the SAT agent under which a child's region signs proofs with its cosign key. A region
// never looks up such an agent by key, so its tokens cannot read the data available to the region's own agents, such as
// team memories.
func ChildAgent(child, region string) string { return ChildAgentPrefix + child + "/" + region }

// IsChildAgent reports whether id is reserved for the regions of child federations.
func IsChildAgent(id string) bool { return strings.HasPrefix(id, ChildAgentPrefix) }

// ChildAction is the payload.data of the child.* actions. Its documents are left unparsed, so that a region can check
// the sender's limit first.
type ChildAction struct {
	Name        string                  // name under which the child is registered
	Adoption    Adoption                // for child.adopt; child.register has only a document
	Certificate []byte                  // for child.anchor
	Proof       []merkle.Hash           // for child.anchor: the consistency proof from the last anchor
	Patterns    []outcome.ListedPattern // for child.report
}

// ReadChildAction reads the payload.data of the named action. It reports errors with [pci.Object.Failf].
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
				o.Failf("data.proof must contain base64-encoded 32-byte hashes")
				return c
			}
			c.Proof = append(c.Proof, merkle.Hash(h))
		}
	}
	return c
}

// RegisterChildData returns the payload.data for child.register, or [ErrChildTooLarge].
func RegisterChildData(region, child string, d *federation.Document) (map[string]any, error) {
	if !FitsParent(d) {
		return nil, ErrChildTooLarge
	}
	document, err := pci.Parse(d.Canonical(), pci.Limits{})
	return map[string]any{"region": region, "child": child, "document": document}, err
}

// AdoptChildData returns the payload.data for child.adopt, or [ErrChildTooLarge].
func AdoptChildData(region, child string, a *Adoption) (map[string]any, error) {
	if len(a.Document) > ChildDocumentBytesMax {
		return nil, ErrChildTooLarge
	}
	adoption, err := pci.Parse(a.AppendCanonical(nil), pci.Limits{})
	return map[string]any{"region": region, "child": child, "adoption": adoption}, err
}

// AnchorData returns the payload.data for child.anchor. proof is the consistency proof from the previous anchor, and is
// empty for the first anchor.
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
