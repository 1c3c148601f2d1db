package fsm

import (
	"errors"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// The operators of a lone region can add a second one. Each certificate and each change then need both regions, so a
// newcomer that never runs would stop them for ever. The first region's recovery key may therefore remove it until it
// has voted. A third region needs no such rule, because two of three regions choose a document.

// checkNewcomer refuses federation.adopt in a federation of several regions, unless its sender may remove a newcomer.
func (m *Machine) checkNewcomer(eval *evaluation) error {
	needsQuorum := module.Deny(pci.RejectQuorumFailed, reasonNeedsQuorum)
	if !m.doc.MayRemoveNewRegion(m.cfg.Region, eval.env.Sender.PublicKey) {
		return needsQuorum
	}

	text, err := m.txn.Get(documentKey(m.doc.Previous))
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

	c, err := m.choice()
	if err != nil {
		return err
	}
	otherRegionHasVoted := len(before.Regions) > 1 || c.Committed.Round > 0
	if otherRegionHasVoted {
		return needsQuorum
	}

	// Certificates are not in the ledger. So re-execution cannot repeat this check, and its refusal must not make an
	// entry.
	if m.replaying {
		return nil
	}

	seals, err := m.attestation(m.txn).Certified()
	if err != nil || seals == 0 {
		return err
	}

	certified, err := sealAt(m.txn, seals-1)
	if err == nil && certified.Document == m.head.Document {
		return module.UnrecordedError{
			Reject: pci.Rejectf(pci.RejectQuorumFailed,
				"the other region has signed a certificate, so it must approve the document too"),
		}
	}

	return err
}
