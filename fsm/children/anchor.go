package children

import (
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// Anchor is the latest checkpoint of a child's region that this region has accepted. Before the first one, only Origin
// is set.
type Anchor struct {
	_          struct{} `cbor:",toarray"`
	OriginLine string   // origin line; it never changes
	Size       int64
	Root       [32]byte
	Index      int64 // of the entry in this region's ledger
	TimeMillis int64 // log time of that entry
}

// regionRecord is the state's record of one region of a child. It stays when the region leaves the child.
type regionRecord struct {
	_           struct{} `cbor:",toarray"`
	Last        Anchor
	UntilMillis int64 // see [regionRecord.charge]
}

// ApplyAnchor applies child.anchor, by which a region of a child federation records a certificate of its own ledger, an
// anchor, in this one. The certificate must extend that region's last anchor, and be signed by a quorum of the child's
// regions under the child's federation document as stored here.
func ApplyAnchor(ex *module.Exec, from *Sender, act *entry.ChildAction) error {
	last := &from.regionRecord.Last
	signers := from.child.signerDocument()
	next, err := checkpoint.ParseUnverified(act.Certificate)
	switch {
	case err != nil:
		return module.Deny(pci.RejectQuorumFailed, reasonAnchorCertificate)
	case next.Federation() != signers.Name || next.Region() != from.region:
		return module.Deny(pci.RejectRoleViolation, reasonAnchorOrigin)
	// A region that was recovered or replaced has a new origin line, and its ledger need not extend the earlier
	// anchors.
	case next.OriginLine != last.OriginLine || next.OriginLine != signers.OriginLine(from.region):
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorGeneration)
	case next.Document != from.child.Document || next.DocumentDigest != from.child.DocumentDigest:
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorDocument)
	case next.Size < last.Size, next.Size == last.Size && next.Root == last.Root:
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorNotNewer)
	case !last.isExtendedBy(next, act.Proof):
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorNotExtending)
	}

	// Signatures are checked last, because they are the most expensive.
	if _, err := next.CheckQuorum(act.Certificate, signers); err != nil {
		return module.Deny(pci.RejectQuorumFailed, reasonAnchorCertificate)
	}

	// [Sender.Charge] saves the record with this anchor.
	*last = Anchor{
		OriginLine: next.OriginLine, Size: next.Size, Root: next.Root, Index: ex.EntryIndex,
		TimeMillis: ex.Now.LogMillis,
	}
	return nil
}

// isExtendedBy reports whether a consistency proof leads from the anchor, the last accepted checkpoint of a child's
// region, to the checkpoint next. Before the first anchor, the size is 0, and the proof must be empty.
func (a *Anchor) isExtendedBy(next *checkpoint.Checkpoint, proof []merkle.Hash) bool {
	if a.Size == 0 {
		return len(proof) == 0
	}
	return merkle.CheckConsistency(proof, next.Size, next.Root, a.Size, a.Root) == nil
}
