package record

import (
	"slices"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
)

// IsBudgetExhausted reports whether the attempt's turn has made all the calls that its budget allows. A repeat of a
// call that is already counted needs no further budget.
func (r *Recorder) IsBudgetExhausted(att *Attempt) (exhausted bool, err error) {
	exhausted = att.overBudget
	err = r.home.Store.View(func(tx *store.Tx) {
		exhausted = exhausted ||
			(tx.Turn(att.Call.Session).Allowed >= att.Ruling.Tier.Calls() && !att.isAlreadyCounted(tx))
	})
	return exhausted, err
}

// isAlreadyCounted reports whether the attempt repeats a pending call with the same ID and input.
func (att *Attempt) isAlreadyCounted(tx *store.Tx) bool {
	return att.Call.ID != "" && slices.ContainsFunc(pendingWithSameKey(tx, att.Call), func(earlier *Pending) bool {
		return earlier.Input == att.Pending.Input
	})
}

// countCall charges an allowed call to its turn's budget. It returns [ErrOvertaken] if a concurrent call has used the
// rest of the budget.
func (r *Recorder) countCall(tx *store.Tx, att *Attempt) error {
	if !att.Call.PerTurn {
		return nil
	}

	// A call that was submitted ahead has used its approval, so it runs.
	turn := tx.Turn(att.Call.Session)
	if turn.Allowed >= att.Ruling.Tier.Calls() && !att.Pending.InLedger() && r.home.Config.Mode != settings.Observe {
		att.overBudget = true
		return ErrOvertaken
	}

	turn.Allowed++
	tx.PutTurn(turn)
	return nil
}
