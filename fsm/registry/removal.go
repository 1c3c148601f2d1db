package registry

import (
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// A stolen operator key can issue millions of grants, so removing an operator visits none of them
// (docs/design/reasons.md#a-removal-visits-no-grant). It writes one record, and [loadGrant] and [LoadAgent] apply that
// record to whatever they read. A grant or an agent that is stored as active may therefore be revoked, and must never
// be decoded in any other way.

// formerOperator records whether the grants of a removed operator passed to a successor or were revoked.
type formerOperator struct {
	_ struct{} `cbor:",toarray"`
	// Removal always has a current operator as the successor, or none, so one read is enough to apply it.
	Removal entry.Removal
	// The time at which a removal last revoked any of the operator's grants.
	ClockMillis, LogMillis int64
}

func formerOperatorKey(operator federation.Key) []byte {
	return stateFormerOperator.Key(string(operator[:]))
}

func predecessorsKey(operator federation.Key) []byte {
	return statePredecessors.Key(string(operator[:]))
}

// resolveIssuers applies operator removals to issuers, which record who granted a permission in which entry. It
// replaces each removed operator with its successor, in place. If a removal revoked one of the permissions instead, it
// returns that operator's record, and otherwise nil. It skips issuers that are nil or zero.
func resolveIssuers(state store.Getter, issuers ...*grant.Issuer) (revoked *formerOperator, err error) {
	for _, issuer := range issuers {
		if issuer == nil || issuer.Operator == (federation.Key{}) {
			continue
		}

		var former formerOperator
		removed, err := kv.Load(state, formerOperatorKey(issuer.Operator), &former)
		switch {
		case err != nil:
			return nil, err
		case !removed:
		// A successor inherits only what the removal's signers had reviewed, and never the operator's personal login or
		// token.
		case former.Removal.KeepsEntry(issuer.Entry) && !issuer.Personal:
			issuer.Operator = former.Removal.Successor
		default:
			revoked = &former
		}
	}
	return revoked, nil
}

// CheckRemovals denies a proof for the next federation document, unless it says for each operator that the document
// removes from this region whether the grants that it issued are revoked, or kept by a valid successor. The denial
// creates no entry, because replaying it would need the document.
func CheckRemovals(ex *module.Exec, next *federation.Document, removals []entry.Removal) error {
	removed := ex.Doc.RemovedOperators(next, ex.Region.Name)
	isFor := func(operator federation.Key, removal entry.Removal) bool { return removal.Operator == operator }
	if !slices.EqualFunc(removed, removals, isFor) {
		return module.DenyUnrecorded(pci.RejectSchema,
			"the federation document removes operators %.16v from region %s, so data.removes must specify what "+
				"happens to the grants of exactly these operators, in this order: use --keep-grants or --revoke-grants",
			removed, ex.Region.Name)
	}

	region, _ := next.Region(ex.Region.Name)
	for _, removal := range removals {
		switch {
		case !removal.Keeps():
			continue
		case !region.IsOperator(removal.Successor):
			return module.DenyUnrecorded(pci.RejectSchema,
				"successor %v is not an operator of region %s in the next federation document",
				removal.Successor, region.Name)
		case removal.AsOf > ex.EntryIndex:
			// AsOf is the ledger size up to which the signers reviewed the grants. Nobody can have reviewed future
			// ones.
			return module.DenyUnrecorded(pci.RejectSchema,
				"data.removes keeps the grants of the first %d entries, but the ledger has only %d",
				removal.AsOf, ex.EntryIndex)
		}

		if err := checkPredecessors(ex, removal.Successor, removals); err != nil {
			return err
		}
	}
	return nil
}

// checkPredecessors denies removals of operators after which successor would have inherited the grants issued by more
// than [grant.PredecessorsMax] former operators, its predecessors. The limit bounds the work of removing that
// successor, so a revocation is always possible.
func checkPredecessors(ex *module.Exec, successor federation.Key, removals []entry.Removal) error {
	present, err := loadPredecessors(ex.Tx, successor)
	if err != nil {
		return err
	}

	count := len(present)
	for _, removal := range removals {
		if removal.Successor != successor {
			continue
		}

		inherited, err := loadPredecessors(ex.Tx, removal.Operator)
		if err != nil {
			return err
		}
		count += len(inherited) + 1
	}

	if count > grant.PredecessorsMax {
		return module.DenyUnrecorded(pci.RejectInvariantFailed,
			"an operator can inherit grants from at most %d former operators: choose another successor, "+
				"or revoke the grants",
			grant.PredecessorsMax)
	}
	return nil
}

// loadPredecessors returns the former operators whose issued access has passed to operator.
func loadPredecessors(state store.Getter, operator federation.Key) (predecessors []federation.Key, err error) {
	_, err = kv.Load(state, predecessorsKey(operator), &predecessors)
	return predecessors, err
}

// removeOperator revokes all grants that an operator has issued or inherited, or passes them to its successor. A stolen
// key can issue millions, so it visits none. It writes one [formerOperator] record for the operator, and one for each
// former operator that it inherited from. Readers of grants apply those records.
func (r *Registry) removeOperator(ex *module.Exec, removal entry.Removal) error {
	// Any cached agent may depend on this operator, and any grant or agent may now be revoked.
	r.cacheVersion++
	r.summary.Version++
	r.summary.Revocations++
	r.summary.HasFormerOperators = true

	issuers, err := loadPredecessors(ex.Tx, removal.Operator)
	if err != nil {
		return err
	}
	issuers = append(issuers, removal.Operator)
	ex.Tx.Delete(predecessorsKey(removal.Operator))

	for _, operator := range issuers {
		if err := recordRemoval(ex, operator, removal); err != nil {
			return err
		}
	}
	if !removal.Keeps() {
		return nil
	}

	present, err := loadPredecessors(ex.Tx, removal.Successor)
	return errors.Join(err, kv.Save(ex.Tx, predecessorsKey(removal.Successor), append(present, issuers...)))
}

// recordRemoval records whether the grants that operator issued pass to a successor or are revoked. operator is the one
// being removed, or one that was removed earlier and whose grants it had inherited.
func recordRemoval(ex *module.Exec, operator federation.Key, removal entry.Removal) error {
	var former formerOperator
	wasRemoved, err := kv.Load(ex.Tx, formerOperatorKey(operator), &former)
	if err != nil {
		return err
	}

	// Grants issued from entry AsOf onward are revoked. A later removal never brings back what an earlier one has
	// revoked.
	if wasRemoved {
		removal.AsOf = min(removal.AsOf, former.Removal.AsOf)
	}

	// Revoked grants show this time. Keep it if they only pass on to the next successor.
	if !wasRemoved || !removal.Keeps() {
		former.ClockMillis = ex.Now.ClockMillis
		former.LogMillis = ex.Now.LogMillis
	}

	former.Removal = removal
	former.Removal.Operator = operator
	return kv.Save(ex.Tx, formerOperatorKey(operator), &former)
}
