package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/ntu"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// tipBudget is the remaining budget of a tip. Each branch spends its own.
type tipBudget struct {
	_    struct{} `cbor:",toarray"`
	Tip  session.Hash
	Task string
	Tier string
	budget.Remaining
}

func (r *sessionRecord) budgetOf(tip session.Hash) *outcome.Budget {
	i := slices.IndexFunc(r.Budgets, func(b tipBudget) bool { return b.Tip == tip })
	if i < 0 {
		return nil
	}
	b := &r.Budgets[i]
	task, _ := budget.ParseTask(b.Task)
	tier, _ := budget.ParseTier(b.Tier)
	return &outcome.Budget{Task: task, Tier: tier, Left: b.Remaining}
}

// setBudgets sets the budget of a new tip and removes those of nodes that are no longer tips.
func (r *sessionRecord) setBudgets(tip session.Hash, left *outcome.Budget) {
	r.Budgets = slices.DeleteFunc(r.Budgets, func(b tipBudget) bool {
		_, is := r.Session.Tip(b.Tip)
		return !is
	})
	if _, is := r.Session.Tip(tip); !is || left == nil {
		return
	}
	r.Budgets = append(r.Budgets, tipBudget{
		Tip:       tip,
		Task:      left.Task.String(),
		Tier:      left.Tier.String(),
		Remaining: left.Left,
	})
}

// chargeBudget is the gate BUDGET. A standard step into computing gets a new budget; other steps continue with the
// budget of the tip that they extend. Then chargeBudget charges what the step used.
func (m *Machine) chargeBudget(eval *evaluation, rec *sessionRecord, unit *ntu.Unit) error {
	defer m.leave(m.enter(LayerBudget))

	step := &eval.act.step
	left := rec.budgetOf(step.StateHash)
	if step.Type == session.Merge {
		left = rec.leastBudget(step.Heads)
	}
	if step.Type == session.Standard && step.To == session.Computing {
		a, err := allocate(eval, rec)
		if err != nil {
			return err
		}
		left = &outcome.Budget{Task: a.Task, Tier: a.Tier, Left: a.Remaining(), Allocated: &a}
		if err := unit.Resize(a.NTUWindow); err != nil {
			return fmt.Errorf("resize the unit of session %q: %w", rec.Session.ID, err)
		}
	}

	eval.out.Budget = left
	if eval.act.work.use == (budget.Use{}) {
		return nil
	}
	if left == nil {
		return refuse(pci.RejectBudgetExceeded, reasonBudgetNone)
	}

	after, err := left.Left.Charge(eval.act.work.use)
	var over *budget.Exceeded
	if errors.As(err, &over) {
		left.Over = &outcome.BudgetOver{Part: over.Part, Asked: over.Asked, Left: over.Left}
		return refuse(pci.RejectBudgetExceeded, reasonBudgetOver)
	}
	if err != nil {
		return err
	}

	left.Left = after
	return nil
}

// leastBudget returns the budget after a merge: the minimum of each part over the merged tips. It is nil if one of them
// has no budget.
func (r *sessionRecord) leastBudget(heads []session.Hash) *outcome.Budget {
	var all *outcome.Budget
	for _, h := range heads {
		b := r.budgetOf(h)
		if b == nil {
			return nil
		}
		if all == nil {
			all = b
			continue
		}

		all.Left = all.Left.Least(b.Left)
		if b.Tier < all.Tier {
			all.Task = b.Task
			all.Tier = b.Tier
		}
	}

	return all
}

func allocate(eval *evaluation, rec *sessionRecord) (budget.Allocation, error) {
	w := &eval.act.work
	measured, err := w.measureInput()
	if err != nil {
		return budget.Allocation{}, fmt.Errorf("measure an input: %w", err)
	}

	a, err := budget.Allocate(budget.Request{
		Task: w.task, Text: measured, KnowledgeGap: w.gap, HasKnowledgeGap: w.hasGap,
		Attempts: rec.Failed, History: budget.History{Sum: rec.SNRSum, Count: rec.SNRCount},
	})
	if err != nil {
		return budget.Allocation{}, fmt.Errorf("allocate a budget: %w", err)
	}
	return a, nil
}
