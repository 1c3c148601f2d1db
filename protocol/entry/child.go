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

// FitsParent reports whether d is small enough for a federation that is a child in a tree. Its parent must record each
// version of its federation document, and cannot advance past a larger one, so a child must not adopt that.
func FitsParent(d *federation.Document) bool {
	return len(d.Canonical()) <= ChildDocumentBytesMax && len(d.Regions) <= ChildRegionsMax
}

// ChildAgent returns the ID of the system agent under which a region of a child federation signs proofs to its parent,
// with its cosign key. The parent never looks up such an agent by key, so the child cannot use that key to read what
// the parent's own agents can, such as team memories.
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

// ReadChildAction reads the payload.data of the named child.* action. These register or remove a child federation, or
// submit its next federation document, its shared patterns, or a certificate to record (anchor). It reports errors with
// [pci.Object.Failf].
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

// RegisterChildData returns the payload.data for child.register, by which a region's operators add the federation with
// document d as a child. It returns [ErrChildTooLarge] if d exceeds the limits.
func RegisterChildData(region, child string, d *federation.Document) (map[string]any, error) {
	if !FitsParent(d) {
		return nil, ErrChildTooLarge
	}
	document, err := pci.Parse(d.Canonical(), pci.Limits{})
	return map[string]any{"region": region, "child": child, "document": document}, err
}

// AdoptChildData returns the payload.data for child.adopt, by which a child federation submits its next federation
// document to its parent. It returns [ErrChildTooLarge] if that exceeds the limits.
func AdoptChildData(region, child string, a *Adoption) (map[string]any, error) {
	if len(a.Document) > ChildDocumentBytesMax {
		return nil, ErrChildTooLarge
	}
	adoption, err := pci.Parse(a.AppendCanonical(nil), pci.Limits{})
	return map[string]any{"region": region, "child": child, "adoption": adoption}, err
}

// AnchorData returns the payload.data for child.anchor, by which a child federation records a certificate in its
// parent's ledger. proof is the consistency proof from the previously recorded certificate, and is empty for the first.
func AnchorData(region, child string, certificate []byte, proof []merkle.Hash) map[string]any {
	hashes := make([]string, len(proof))
	for i, h := range proof {
		hashes[i] = base64.StdEncoding.EncodeToString(h[:])
	}
	return map[string]any{"region": region, "child": child, "certificate": string(certificate), "proof": hashes}
}

// ReadAnchor returns a child federation's name and certificate, if e is an anchor: an accepted proof that records that
// certificate in the parent's ledger.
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
