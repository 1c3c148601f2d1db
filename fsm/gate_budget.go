package fsm

import (
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// readTier reads data.tier, or returns nil if there is none.
func readTier(data *pci.Object) *budget.Tier {
	if !data.Has("tier") {
		return nil
	}

	tier, ok := budget.ParseTier(data.Text("tier", enumBytesMax))
	if !ok {
		data.Failf("data.tier must be %s", budget.TierNames)
	}
	return &tier
}

// chooseTier returns the tier of a new session. A request for more than the constitution allows gets the maximum.
func (m *Machine) chooseTier(requested *budget.Tier) budget.Tier {
	tier := budget.DefaultTier
	if requested != nil {
		tier = *requested
	}
	return min(tier, m.constitution.Budget.TierMax)
}

// budget returns the session's budget. A lowered tier_max also applies to open sessions.
func (r *sessionRecord) budget(con *constitution.Constitution) outcome.Budget {
	tier := min(r.Tier, con.Budget.TierMax)
	return outcome.Budget{Tier: tier, Calls: r.Calls, Limit: tier.Calls()}
}

// checkBudget is the budget gate. All branches of a session share one count of calls, and no step lowers it.
func (m *Machine) checkBudget(eval *evaluation, rec *sessionRecord) error {
	defer m.leaveLayer(m.enterLayer(LayerBudget))

	current := rec.budget(m.constitution)
	if requested := eval.act.tier; requested != nil && m.chooseTier(requested) != current.Tier {
		eval.out.Budget = &current
		return module.Deny(pci.RejectBudgetExceeded, reasonTierFixed)
	}
	if !eval.act.isCall() {
		return nil
	}

	eval.out.Budget = &current
	if current.Calls >= current.Limit {
		return module.Deny(pci.RejectBudgetExceeded, outcome.ReasonBudgetExceeded)
	}

	current.Calls++
	return nil
}
