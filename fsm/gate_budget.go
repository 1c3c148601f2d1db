package fsm

import (
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// readTier reads data.tier, which selects the size of a session's call budget. It returns nil if there is none. Errors
// are recorded in data.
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

// chooseTier returns the tier of a session, which sets how many tool calls it may make. That is the requested tier, or
// the default if requested is nil, capped at the policy's tier_max.
func (m *Machine) chooseTier(requested *budget.Tier) budget.Tier {
	tier := budget.DefaultTier
	if requested != nil {
		tier = *requested
	}
	return min(tier, m.constitution.Budget.TierMax)
}

// budget returns the session's call budget under the policy con: its tier, the tool calls made so far, and the number
// that the tier allows.
func (r *sessionRecord) budget(con *constitution.Constitution) outcome.Budget {
	// A lowered tier_max also applies to sessions that are already open.
	tier := min(r.Tier, con.Budget.TierMax)
	return outcome.Budget{Tier: tier, Calls: r.Calls, Limit: tier.Calls()}
}

// checkBudget denies a tool call if the session has made all the calls that its budget tier allows, and any step that
// tries to change the tier. All branches of a session share one count, and no step lowers it.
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

	// This updates only the outcome. The caller increments the session's count once all gates have passed.
	current.Calls++
	return nil
}
