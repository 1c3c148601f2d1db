package documents

import (
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// A proof for a document that removes operators says what happens to their grants. With several regions, the document
// becomes active later, and other operators can approve it in between. So the choice is stored under the document's
// digest, and a thief who also approves it cannot soften that choice.

// chosenRemoval is a removal with the sender of the proof that chose it.
type chosenRemoval struct {
	_       struct{} `cbor:",toarray"`
	Removal entry.Removal
	Sender  federation.Key
}

func removalsKey(digest [32]byte) []byte { return stateRemovals.Key(string(digest[:])) }

// recordRemovals stores what a proposal chooses for the operators that its document removes, or denies the proposal.
func recordRemovals(ex *module.Exec, p *Proposal, next *federation.Document) error {
	if err := registry.CheckRemovals(ex, next, p.Removals); err != nil || len(p.Removals) == 0 {
		return err
	}

	// An earlier choice names the same operators in the same order, because the document is the same.
	chosen := make([]chosenRemoval, len(p.Removals))
	chosenBefore, err := kv.Load(ex.Tx, removalsKey(p.Digest), &chosen)
	if err != nil {
		return err
	}

	sender := federation.Key(p.Envelope.Sender.PublicKey)
	region, _ := next.Region(ex.Region.Name)
	senderLeaves := ex.Region.IsOperator(sender) && !region.IsOperator(sender)

	for i, removal := range p.Removals {
		earlier := &chosen[i]
		mayReplace := earlier.Removal.Keeps() && (!senderLeaves || earlier.Sender == sender)
		if chosenBefore && removal.Keeps() && !mayReplace && removal != earlier.Removal {
			return module.DenyUnrecorded(pci.RejectRoleViolation,
				"%.16v has already chosen what happens to the grants of operator %.16v, and this proof may not keep "+
					"more of them: wait for the adoption, or give --revoke-grants", earlier.Sender, removal.Operator)
		}

		// Repeating another operator's choice gives no right to replace it.
		if !chosenBefore || removal != earlier.Removal || !senderLeaves {
			*earlier = chosenRemoval{Removal: removal, Sender: sender}
		}
	}
	return kv.Save(ex.Tx, removalsKey(p.Digest), chosen)
}

// TakeRemovals returns what the region's operators have chosen for a document that becomes active. It deletes that, and
// the choices for all rivals of the document, of which each operator can add [ApprovalsPerDayMax] a day.
func TakeRemovals(ex *module.Exec, next *federation.Document) (removals []entry.Removal, err error) {
	var chosen []chosenRemoval
	if _, err := kv.Load(ex.Tx, removalsKey(next.Digest()), &chosen); err != nil {
		return nil, err
	}
	for i := range chosen {
		removals = append(removals, chosen[i].Removal)
	}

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
