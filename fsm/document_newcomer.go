package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// The operators of a lone region can add a second one. Each certificate and each change then need both regions, so a
// newcomer that never runs would stop them for ever. The first region's recovery key may therefore remove it until it
// has voted. A third region needs no such rule, because two of three regions choose a document.

// checkNewcomer refuses federation.adopt in a federation of several regions, unless its sender may remove a newcomer.
func (m *Machine) checkNewcomer(eval *evaluation) error {
	needsQuorum := refuse(pci.RejectQuorumFailed, reasonNeedsQuorum)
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

	var at attestRecord
	if _, err := loadVersioned(m.enc, m.txn, []byte{keyAttest}, &at); err != nil || at.Next == 0 {
		return err
	}

	certified, err := sealAt(m.enc, m.txn, at.Next-1)
	if err == nil && certified.Document == m.head.Document {
		return unrecorded{
			pci.Rejectf(pci.RejectQuorumFailed,
				"the other region has signed a certificate, so it must approve the document too"),
		}
	}

	return err
}

// checkScope refuses a document that only a quorum of regions, or a recovery, can put in force.
func (a *DocumentAction) checkScope(region string, was, next *federation.Document) error {
	if a.Recovery == nil && !was.SameLedger(next, region) {
		return fmt.Errorf("region %s would leave, or begin a new ledger", region)
	}
	if len(was.Regions) > 1 && len(next.Regions) > 1 {
		return errors.New("while there are two regions, the recovery key alone can only remove the one that was added")
	}
	return nil
}

// checkAdoptionProof checks that a proof puts next in force after was, by the rules that the region applies. It leaves
// out the rules that depend on the region's state or clock, such as that a removed region has never voted.
func checkAdoptionProof(was, next *federation.Document, proof *pci.Envelope) error {
	check := was.CheckSuccessor
	switch proof.Payload.Action {
	case action.FederationAdopt:
	case action.RegionRecover:
		check = was.CheckRecovery
	default:
		return fmt.Errorf("its proof has the action %q, which adopts no document", clip(proof.Payload.Action))
	}

	region := proof.Payload.Data.At("region").String()
	named, err := readStandalone(proof, region, ReadDocumentAction)
	if err != nil {
		return fmt.Errorf("its proof: %w", err)
	}
	if named.Version != next.Version || named.Digest != next.Digest() {
		return fmt.Errorf("no operator has signed it: its proof names version %d with digest %x",
			named.Version, named.Digest)
	}
	if len(was.Regions) > 1 && !was.MayRemoveNewRegion(region, proof.Sender.PublicKey) {
		return errors.New("the regions have not signed it")
	}
	if err := check(next); err != nil {
		return err
	}
	if err := was.CheckOperators(region, proof, next); err != nil {
		return err
	}
	if err := named.checkScope(region, was, next); err != nil {
		return err
	}
	return proof.Verify()
}
