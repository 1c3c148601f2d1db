package documents

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// ErrUntrusted is returned if this node does not have a federation document that the ledger references, or if that
// document is not a version of the node's own one.
var ErrUntrusted = errors.New("the ledger's federation document")

// ErrUnrelated is the [ErrUntrusted] for a document that is not a version of the node's own.
var ErrUnrelated = fmt.Errorf("%w", ErrUntrusted)

// Chain extends a region's chain of federation documents. Its fields are what it needs from the rest of the state
// machine. Only Own may be nil.
type Chain struct {
	Own      *federation.Document // that the node was configured with; see [Chain.CheckLineage]
	Registry *registry.Registry

	LedgerRoot func() (merkle.Hash, error)
}

// Proposal is a proof of federation.adopt, federation.approve or region.recover.
type Proposal struct {
	*entry.DocumentAction

	Envelope  *pci.Envelope
	Cosigners *federation.Cosigners // nil if there are none
	Document  []byte                // the canonical document that was sent with the proof, or nil
}

// Adopt applies federation.adopt or region.recover, by which the operators of a single-region federation replace its
// federation document. It returns the document that the caller must activate. Several regions choose a document
// together instead ([Chain.Approve]), except in a restart, which drops lost regions without a quorum.
func (c *Chain) Adopt(ex *module.Exec, proposal *Proposal) (*federation.Document, error) {
	if proposal.Restart {
		return c.restart(ex, proposal)
	}
	if len(ex.Doc.Regions) > 1 {
		return nil, module.Deny(pci.RejectQuorumFailed, reasonNeedsQuorum)
	}

	next, err := c.checkProposal(ex, proposal)
	if err != nil {
		return nil, err
	}
	if err := proposal.CheckScope(ex.Region.Name, ex.Doc, next); err != nil {
		return nil, module.DenyUnrecorded(pci.RejectSchema, "cannot adopt the federation document: %v", err)
	}

	// The document must be linked to the one that this node was configured with.
	if err := c.CheckLineage(ex.ParentTx, ex.Region.Name, next); err != nil {
		return nil, err
	}

	// A recovery also continues the region from the disk of one surviving voter.
	if proposal.Recovery != nil {
		if err := c.beginGeneration(ex, proposal); err != nil {
			return nil, err
		}
	}

	ex.Tx.Set(textKey(proposal.Digest), proposal.Document)
	return next, nil
}

// restart applies a federation.adopt by which the region's recovery key removes lost regions from the federation
// document without a quorum, and returns the document that the caller must activate. Verifiers do not follow that step,
// so each must pin the new document; see "Restarts" in docs/spec/safety.md.
func (c *Chain) restart(ex *module.Exec, p *Proposal) (*federation.Document, error) {
	if !ex.Region.IsRecoveryKey(p.Envelope.Sender.PublicKey) {
		return nil, module.DenyUnrecorded(pci.RejectRoleViolation,
			"only the region's recovery key can restart the federation")
	}

	next, err := (&entry.Adoption{Document: p.Document}).Parse()
	if err == nil {
		err = p.CheckRestart(ex.Region.Name, ex.Doc, next)
	}
	if err != nil {
		return nil, module.DenyUnrecorded(pci.RejectSchema, "cannot restart the federation: %.400s", err)
	}

	// The document must be linked to the one that this node was configured with.
	if err := c.CheckLineage(ex.ParentTx, ex.Region.Name, next); err != nil {
		return nil, err
	}

	ex.Tx.Set(textKey(p.Digest), p.Document)
	return next, nil
}

// checkProposal validates the next federation document, which was sent with a proof, checks that the proof's signers
// may adopt it, and returns it. If it removes operators, it also stores the signers' choice to keep or revoke the
// access that those have granted.
func (c *Chain) checkProposal(ex *module.Exec, p *Proposal) (*federation.Document, error) {
	const decidedByQuorum = false
	next, err := c.checkNextDocument(ex, p.DocumentAction, p.Document, decidedByQuorum)
	if err != nil {
		return nil, err
	}
	if err := ex.Doc.CheckOperators(ex.Region.Name, p.Envelope, next); err != nil {
		return nil, module.DenyUnrecorded(pci.RejectRoleViolation, "cannot adopt the federation document: %v", err)
	}
	if err := recordRemovals(ex, p, next); err != nil {
		return nil, err
	}
	return next, nil
}

// checkNextDocument parses text as the federation document that a references, and checks that it may succeed the active
// one. decided is true if a quorum of the regions has chosen it. For an invalid document, it returns a
// [module.UnrecordedError], a denial without a ledger entry.
func (c *Chain) checkNextDocument(
	ex *module.Exec, a *entry.DocumentAction, text []byte, decided bool,
) (*federation.Document, error) {
	if a.Version != ex.Doc.Version+1 {
		return nil, module.Deny(pci.RejectInvariantFailed, reasonVersionNotNext)
	}
	if text == nil || federation.DigestOf(text) != a.Digest {
		return nil, module.DenyUnrecorded(pci.RejectSchema,
			"the federation document with digest %x was not sent with the proof: "+
				"submit both together, with `bizra federation propose` or POST /v1/federation/adoptions", a.Digest)
	}

	next, err := parseSuccessor(ex.Doc, text, a)
	if err == nil && !ex.CanRead(next) {
		err = pci.Rejectf(pci.RejectSchema, "%s", module.Version2Inactive)
	}

	// These two checks depend on this region's own state, which must not stop what a quorum has decided.
	if err == nil && !decided {
		err = c.checkNewKeys(ex, next)
	}
	if err == nil && !decided {
		err = computemarket.CheckSupply(ex, next)
	}
	if err == nil && a.Recovery != nil {
		err = c.checkRecoveryPoint(ex, a.Recovery)
	}

	// Deny without an entry, because replaying that entry would require the rejected document.
	if rej, ok := errors.AsType[*pci.Reject](err); ok {
		return nil, module.UnrecordedError{Reject: rej}
	}
	if err != nil {
		return nil, err
	}
	return next, nil
}

// parseSuccessor parses a federation document and checks that it may follow the active one. A recovery of the region
// from a surviving disk (a.Recovery) has its own rules. It returns a [*pci.Reject] for an invalid document.
func parseSuccessor(active *federation.Document, data []byte, a *entry.DocumentAction) (*federation.Document, error) {
	next, err := federation.Parse(data)
	if err != nil {
		return nil, pci.Rejectf(pci.RejectSchema, "cannot parse the proposed federation document: %.400s", err)
	}
	if !bytes.Equal(next.Canonical(), data) {
		return nil, pci.Rejectf(pci.RejectSchema, "the proposed federation document must be in canonical form")
	}

	check := active.CheckSuccessor
	if a.Recovery != nil {
		check = active.CheckRecovery
	}
	if err := check(next); err != nil {
		return nil, pci.Rejectf(pci.RejectSchema, "cannot adopt the federation document: %.400s", err)
	}
	return next, nil
}

// checkNewKeys rejects the next federation document if it introduces a key that has or had another role in this region.
// Keys that a region already has are not checked.
func (c *Chain) checkNewKeys(ex *module.Exec, next *federation.Document) error {
	for i := range next.Regions {
		region := &next.Regions[i]
		for _, key := range region.Keys() {
			if current, ok := ex.Doc.Region(region.Name); ok && slices.Contains(current.Keys(), key) {
				continue
			}
			if err := c.Registry.CheckKeyUnused(ex, key); pci.CodeOf(err) == pci.RejectInvariantFailed {
				return pci.Rejectf(pci.RejectSchema,
					"cannot adopt the federation document: new key %v is or was used by an agent, operator, "+
						"node or region", key)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// CheckLineage returns [ErrUnrelated] unless the federation document doc is a version of c.Own, the one that this node
// was configured with and trusts. Without this check, a forged ledger could supply its own forged document.
func (c *Chain) CheckLineage(state store.Getter, region string, doc *federation.Document) error {
	own := c.Own
	if own == nil {
		return nil
	}

	// Each version contains the digest of its predecessor, so a later one is linked to the node's own only if the
	// ledger has used that one too, and has therefore stored its text.
	err := own.CheckRelated(doc, region)
	if err == nil && doc.Version > own.Version {
		var usedOwn bool
		usedOwn, err = kv.Has(state, textKey(own.Digest()))
		if err == nil && !usedOwn {
			err = fmt.Errorf(
				"it has version %d, but the ledger never used this node's own document, version %d with digest %x",
				doc.Version, own.Version, own.Digest())
		}
	}

	if err != nil {
		return fmt.Errorf("%w, version %d with digest %x: %w", ErrUnrelated, doc.Version, doc.Digest(), err)
	}
	return nil
}

// Bootstrap stores the federation document with which a ledger begins, and records that entry 0 activates it.
func Bootstrap(tx *kv.Tx, first *federation.Document) {
	tx.Set(textKey(first.Digest()), first.Canonical())

	const activates = true
	saveReference(tx, 0, first.Digest(), activates)
}

// Activate records that the next ledger entry makes a federation document active, and deletes the region's approvals
// and votes for that version (its [Choice]). It writes to [module.Exec.ParentTx], the parent transaction, because the
// adoption can no longer be denied.
func Activate(ex *module.Exec, next *federation.Document) error {
	const activates = true
	saveReference(ex.ParentTx, ex.EntryIndex, next.Digest(), activates)

	hasChoice, err := kv.Has(ex.ParentTx, stateChoice.Key(""))
	if hasChoice {
		ex.ParentTx.Delete(stateChoice.Key(""))
	}
	return err
}
