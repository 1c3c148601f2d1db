package constitution

import (
	"math"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/pci"
)

// dollarsMax is so small that a float64 tells all millionths below it apart.
const dollarsMax = 1e9

func (r *reader) readSpending(n *node, l *budget.Limits) {
	m := r.mapping(n, "spending", "tokens_per_session", "usd_per_session", "tokens_per_day", "usd_per_day")
	if m == nil {
		return
	}
	m.int("tokens_per_session", &l.Session.Tokens, 1, budget.AmountMax)
	m.dollars("usd_per_session", &l.Session.Cost)
	m.int("tokens_per_day", &l.Day.Tokens, 1, budget.AmountMax)
	m.dollars("usd_per_day", &l.Day.Cost)
}

// dollars reads US dollars as a cost.
func (m *mapping) dollars(name string, cost *int64) {
	// usd stays negative if the field is absent or invalid.
	usd := -1.0
	m.float(name, &usd, dollarsMax)
	if usd < 0 {
		return
	}
	*cost = int64(math.Round(float64(usd * budget.Dollar))) //detlint:allow usd is from 0 to dollarsMax
	if *cost == 0 {
		m.r.fault(m.get(name), m.field(name),
			"is %s: it must be at least 0.000001; for no limit, leave the field out", m.get(name).text)
	}
}

// writeSpending writes only the limits that are set.
func (c *Constitution) writeSpending(m *pci.Fields) {
	tokens := func(name string, n int64) {
		if n != 0 {
			m.Int(name, &n)
		}
	}

	dollars := func(name string, cost int64) {
		if cost != 0 {
			m.Float(name, new(float64(cost)/budget.Dollar))
		}
	}

	tokens("tokens_per_day", c.Spending.Day.Tokens)
	tokens("tokens_per_session", c.Spending.Session.Tokens)
	dollars("usd_per_day", c.Spending.Day.Cost)
	dollars("usd_per_session", c.Spending.Session.Cost)
}
