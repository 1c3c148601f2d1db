package documents

import (
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// A proof for a document that removes operators says what happens to their grants. With several regions, the document
// becomes active later, and other operators can approve it in between. So the choice is stored under the document's
// digest. The key of a removed operator may be stolen, so it must be able neither to keep grants by itself nor to
// weaken an earlier choice (docs/design/reasons.md#a-removal-visits-no-grant).

func removalsKey(digest [32]byte) []byte { return stateRemovals.Key(string(digest[:])) }

// recordRemovals stores the proposal's choice for each operator that the federation document next removes: to keep or
// to revoke the grants that this operator has issued. It denies a choice to keep them that the signers may not make.
func recordRemovals(ex *module.Exec, proposal *Proposal, next *federation.Document) error {
	if err := registry.CheckRemovals(ex, next, proposal.Removals); err != nil || len(proposal.Removals) == 0 {
		return err
	}

	// An earlier choice lists the same operators in the same order, because the document is the same.
	var earlier []entry.Removal
	chosenBefore, err := kv.Load(ex.Tx, removalsKey(proposal.Digest), &earlier)
	if err != nil {
		return err
	}

	sender := federation.Key(proposal.Envelope.Sender.PublicKey)
	after, _ := next.Region(ex.Region.Name)
	senderLeaves := ex.Region.IsOperator(sender) && !after.IsOperator(sender)
	mayKeep := !senderLeaves || mayKeepWhileLeaving(ex, proposal, after)

	for i, removal := range proposal.Removals {
		changesChoice := chosenBefore && removal != earlier[i]
		switch {
		case !removal.Keeps(): // revoking is always allowed
		// With several regions, the key that is being removed must not keep its grants by itself, because it may be
		// stolen (docs/design/reasons.md#a-removal-visits-no-grant).
		case !mayKeep:
			return module.DenyUnrecorded(pci.RejectRoleViolation,
				"an operator who is being removed cannot keep grants on their own: "+
					"sign with a remaining operator or the recovery key, or add the new operator first")
		// That key may change an earlier choice only to a revocation, and nobody can undo a revocation.
		case changesChoice && (senderLeaves || !earlier[i].Keeps()):
			return module.DenyUnrecorded(pci.RejectRoleViolation,
				"the region has already decided what happens to the grants of operator %.16v, "+
					"and this proof cannot keep any more of them: wait for the adoption, or use --revoke-grants",
				removal.Operator)
		}
	}
	return kv.Save(ex.Tx, removalsKey(proposal.Digest), proposal.Removals)
}

// mayKeepWhileLeaving reports whether a proposed federation document may keep the grants that removed operators have
// issued, although it removes its own sender, whose key may be stolen. For federation.approve, that requires a cosigner
// who stays an operator. after is this region in that document.
func mayKeepWhileLeaving(ex *module.Exec, proposal *Proposal, after *federation.Region) bool {
	// Whoever can adopt a document alone could as well add an operator who stays, so a denial would protect nothing.
	payload := &proposal.Envelope.Payload
	if payload.Action != action.FederationApprove {
		return true
	}

	cosigners := ex.Doc.ValidCosigners(ex.Region.Name, payload.Action, payload.Data, proposal.Cosigners)
	return slices.ContainsFunc(cosigners, after.IsOperator)
}

// TakeRemovals returns, for each operator that the federation document next removes, the stored choice to keep or
// revoke the access that it has granted. Call it when next becomes active. It deletes the choices from the state, along
// with those for all competing documents.
func TakeRemovals(ex *module.Exec, next *federation.Document) (removals []entry.Removal, err error) {
	if _, err := kv.Load(ex.Tx, removalsKey(next.Digest()), &removals); err != nil {
		return nil, err
	}

	// Collect the keys first, because a scan must not write to its own range.
	var keys [][]byte
	lower, upper := stateRemovals.Range()
	err = ex.Tx.Scan(lower, upper, func(key, _ []byte) error {
		keys = append(keys, slices.Clone(key))
		return nil
	})
	for _, key := range keys {
		ex.Tx.Delete(key)
	}
	return removals, err
}
