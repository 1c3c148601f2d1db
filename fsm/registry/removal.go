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

// A stolen operator key can issue millions of grants, so removing an operator visits none of them (decision 0041). It
// writes one record, and [loadGrant] and [LoadAgent] apply that record to whatever they read. A grant or an agent that
// is stored as active may therefore be revoked, and must never be decoded in any other way.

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

// resolveIssuers replaces each issuer that has been removed with its successor, in place. If a removal revoked what one
// of the issuers granted, it returns that operator's record, and otherwise nil. It skips issuers that are nil or zero.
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
		case former.Removal.KeepsEntry(issuer.Entry) && !issuer.Personal:
			issuer.Operator = former.Removal.Successor
		default:
			revoked = &former
		}
	}
	return revoked, nil
}

// CheckRemovals denies a proof for the next document, unless it has a valid choice for each operator that the document
// removes from this region. The denial creates no entry, because replaying it would need the document.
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
		case removal.AsOf > ex.Index:
			// It would keep grants that nobody can have reviewed yet.
			return module.DenyUnrecorded(pci.RejectSchema,
				"data.removes keeps the grants of the first %d entries, but the ledger has only %d",
				removal.AsOf, ex.Index)
		}

		if err := checkPredecessors(ex, removal.Successor, removals); err != nil {
			return err
		}
	}
	return nil
}

// checkPredecessors denies removals after which successor would inherit from more than [grant.PredecessorsMax] former
// operators. The limit bounds the work of removing that successor, so a revocation is always possible.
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

func loadPredecessors(state store.Getter, operator federation.Key) (predecessors []federation.Key, err error) {
	_, err = kv.Load(state, predecessorsKey(operator), &predecessors)
	return predecessors, err
}

// removeOperator revokes all grants that an operator has issued or inherited, or passes them to its successor. It
// writes only one [formerOperator] record for the operator and each of its predecessors.
func (r *Registry) removeOperator(ex *module.Exec, removal entry.Removal) error {
	// Any cached agent may depend on this operator.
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

// recordRemoval updates the [formerOperator] record of operator, which is the removed operator or one of its
// predecessors.
func recordRemoval(ex *module.Exec, operator federation.Key, removal entry.Removal) error {
	var former formerOperator
	wasRemoved, err := kv.Load(ex.Tx, formerOperatorKey(operator), &former)
	if err != nil {
		return err
	}

	// A later removal never brings back what an earlier one has revoked.
	if wasRemoved {
		removal.AsOf = min(removal.AsOf, former.Removal.AsOf)
	}
	if !wasRemoved || !removal.Keeps() {
		former.ClockMillis = ex.Now.Clock
		former.LogMillis = ex.Now.Log
	}

	former.Removal = removal
	former.Removal.Operator = operator
	return kv.Save(ex.Tx, formerOperatorKey(operator), &former)
}
