package documents

import (
	"errors"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// The operators of a lone region can add a second one. Each certificate and each change then need both regions, so a
// newcomer that never runs would stop them for ever. The first region's recovery key may therefore remove it until it
// has voted. A third region needs no such rule, because two of three regions choose a document.

// checkNewRegion refuses federation.adopt in a federation of several regions, unless its sender may remove a newcomer.
func (c *Chain) checkNewRegion(ex *module.Exec, proposal *Proposal) error {
	needsQuorum := module.Deny(pci.RejectQuorumFailed, reasonNeedsQuorum)
	if !ex.Doc.MayRemoveNewRegion(ex.Region.Name, proposal.Envelope.Sender.PublicKey) {
		return needsQuorum
	}

	text, err := ex.Outer.Get(textKey(ex.Doc.Previous))
	if errors.Is(err, store.ErrNotFound) { // the ledger began with both regions
		return needsQuorum
	}
	if err != nil {
		return err
	}

	before, err := federation.Parse(text)
	if err != nil {
		return err
	}

	choice, err := loadChoice(ex.Outer)
	if err != nil {
		return err
	}
	otherRegionHasVoted := len(before.Regions) > 1 || choice.Committed.Round > 0
	if otherRegionHasVoted {
		return needsQuorum
	}

	// Certificates are not in the ledger. So a replay cannot repeat this check, and its refusal must not make an
	// entry.
	if proposal.Replaying {
		return nil
	}

	seals, err := attestation.ViewOf(ex).Certified()
	if err != nil || seals == 0 {
		return err
	}

	certified, err := c.SealAt(seals - 1)
	if err == nil && certified.Document == ex.Doc.Version {
		return module.DenyUnrecorded(pci.RejectQuorumFailed,
			"the other region has signed a certificate, so it must approve the federation document too")
	}

	return err
}
