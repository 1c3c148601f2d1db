package record

import (
	"cmp"
	"context"
	"os"
	"slices"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
)

// Charge is a call's place in a budget; see [policy.Owner.Budget].
type Charge struct {
	Budget string `json:"budget"` // see [Recorder.budgetKey]
	Number int64  `json:"number"` // the first call has 1
}

// budgetKey returns the key of a budget in the store. It is a digest, because a conversation's name is erasable.
func (r *Recorder) budgetKey(name string) string { return r.home.KeyedDigest("budget", name) }

// LockBudget waits until no other goroutine or process holds the lock of a call's budget. The budgets share 256 lock
// files.
func (r *Recorder) LockBudget(ctx context.Context, call *policy.Call) (*os.File, error) {
	return durable.Lock(ctx, r.home.Path("locks", "budget-"+homefile.KeyOf(call.Owner().Budget)[:2]), durable.LockPoll)
}

// IsBudgetExhausted reports whether the attempt's budget has no room for its call. A repeat of a call that is already
// counted needs no further budget.
func (r *Recorder) IsBudgetExhausted(att *Attempt) (exhausted bool, err error) {
	exhausted = att.overBudget
	err = r.home.Store.View(func(tx *store.Tx) {
		first := cmp.Or(r.findFirstIntegration(tx, att), findGatewayCallByID(tx, att.Call))
		charge, _ := r.chargeFor(tx, att.Call, first)
		exhausted = exhausted || (charge.Number > att.Ruling.Tier.Calls() && !att.isAlreadyCounted(tx))
	})
	return exhausted, err
}

// isAlreadyCounted reports whether the attempt repeats a pending call with the same ID and input.
func (att *Attempt) isAlreadyCounted(tx *store.Tx) bool {
	hasSameInput := func(earlier *Pending) bool { return earlier.Input == att.Pending.Input }
	return att.Call.ID != "" && att.Call.MayRepeat() &&
		slices.ContainsFunc(pendingWithSameKey(tx, att.Call), hasSameInput)
}

// chargeFor returns the next place in a call's budget, unless the first integration has counted the call there. first
// may be nil.
func (r *Recorder) chargeFor(tx *store.Tx, call *policy.Call, first *Pending) (_ Charge, isNew bool) {
	key := r.budgetKey(call.Owner().Budget)

	// A proxy outlasts the turns of an agent CLI, so it must not count the calls that the CLI's hook has counted.
	isCharged := first != nil && first.Charge.Number > 0
	if isCharged && (first.Charge.Budget == key || call.Event == policy.EventMCP) {
		return first.Charge, false
	}
	return Charge{Budget: key, Number: tx.BudgetUsed(key) + 1}, true
}

// countCall charges an allowed call to its budget, if it has one. first is the call's record at another integration, or
// nil. It returns [ErrOvertaken] if a concurrent call has used the rest of the budget.
func (r *Recorder) countCall(tx *store.Tx, att *Attempt, first *Pending) error {
	if att.Call.Owner().Budget == "" {
		return nil
	}

	// A turn's call that was submitted ahead runs, because it has used an approval that the next turn would need.
	isExempt := r.home.Config.Mode == settings.Observe || (att.Call.PerTurn && att.Pending.InLedger())
	charge, isNew := r.chargeFor(tx, att.Call, first)
	if charge.Number > att.Ruling.Tier.Calls() && !isExempt {
		att.overBudget = true
		return ErrOvertaken
	}

	att.Pending.Charge = charge
	if isNew {
		tx.PutBudgetUsed(charge.Budget, charge.Number)
	}
	return nil
}
