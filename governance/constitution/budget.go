package constitution

import (
	"math"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/pci"
)

// dollarsMax is the largest spending limit. Up to this amount, a float64 distinguishes every millionth of a dollar.
const dollarsMax = 1e9

// readBudget reads a constitution's optional "budget" section into b, which holds the defaults. The section caps a
// session's tier, which sets its number of tool calls, and the tokens and dollars spent on models.
func (r *reader) readBudget(n *node, b *Budget) {
	m := r.asMapping(n, "budget", "tier_max", "tokens_per_session", "usd_per_session", "tokens_per_day", "usd_per_day")
	if m == nil {
		return
	}

	if tierNode := m.get("tier_max"); tierNode != nil {
		var known bool
		if b.TierMax, known = budget.ParseTier(tierNode.text); !known {
			r.addProblem(tierNode, "budget.tier_max", "must be %s, not %s", budget.TierNames, tierNode.describe())
		}
	}

	m.readInt("tokens_per_session", &b.Session.Tokens, 1, budget.AmountMax)
	m.readDollars("usd_per_session", &b.Session.Cost)
	m.readInt("tokens_per_day", &b.Day.Tokens, 1, budget.AmountMax)
	m.readDollars("usd_per_day", &b.Day.Cost)
}

// readDollars reads an optional amount of US dollars, and stores it in cost as millionths of a dollar.
func (m *mapping) readDollars(name string, cost *int64) {
	// usd stays negative if the field is absent or invalid.
	usd := -1.0
	m.readFloat(name, &usd, dollarsMax)
	if usd < 0 {
		return
	}
	*cost = int64(math.Round(float64(usd * budget.Dollar))) //detlint:allow usd is from 0 to dollarsMax

	// A cost of 0 means no limit, the opposite of what the author intended.
	if *cost == 0 {
		m.r.addProblem(m.get(name), m.fieldPath(name),
			"is %s, but must be at least 0.000001; omit the field for no limit", m.get(name).text)
	}
}

// writeFields writes the budget in canonical form. It omits the limits that are not set.
func (b *Budget) writeFields(m *pci.Fields) {
	writeTokens := func(name string, n int64) {
		if n != 0 {
			m.Int(name, &n)
		}
	}

	writeDollars := func(name string, cost int64) {
		if cost != 0 {
			m.Float(name, new(float64(cost)/budget.Dollar))
		}
	}

	m.Token("tier_max", &b.TierMax)
	writeTokens("tokens_per_day", b.Day.Tokens)
	writeTokens("tokens_per_session", b.Session.Tokens)
	writeDollars("usd_per_day", b.Day.Cost)
	writeDollars("usd_per_session", b.Session.Cost)
}
