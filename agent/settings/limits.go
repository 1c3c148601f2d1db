package settings

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
)

// Limit is one of the constitution's limits on spending.
type Limit struct {
	Name           string
	PerDay, OfCost bool
}

// AllLimits returns the four limits that a constitution can set.
func AllLimits() []Limit {
	return []Limit{
		{Name: "tokens_per_session"},
		{Name: "usd_per_session", OfCost: true},
		{Name: "tokens_per_day", PerDay: true},
		{Name: "usd_per_day", PerDay: true, OfCost: true},
	}
}

// Part returns the component of an amount that l limits: its cost or its tokens.
func (l Limit) Part(a budget.Amount) int64 {
	if l.OfCost {
		return a.Cost
	}
	return a.Tokens
}

// In returns the value of l in a set of limits, or 0 if it is not set.
func (l Limit) In(all budget.Limits) int64 {
	if l.PerDay {
		return l.Part(all.Day)
	}
	return l.Part(all.Session)
}

// Format formats an amount in l's unit.
func (l Limit) Format(n int64) string {
	if l.OfCost {
		return "$" + strconv.FormatFloat(float64(n)/budget.Dollar, 'f', -1, 64)
	}
	return strconv.FormatInt(n, 10)
}

// FormatLimits returns the limits that are set, such as "usd_per_day $50".
func FormatLimits(limits budget.Limits) (shown []string) {
	for _, l := range AllLimits() {
		if n := l.In(limits); n != 0 {
			shown = append(shown, l.Name+" "+l.Format(n))
		}
	}
	return shown
}

// LoosenedSettings names the settings that are weaker in next: limits on spending, tier_max, disclose, fate_min and the
// circuit breaker. It does not compare rules, labels or tools.
func LoosenedSettings(was, next *Policy) (names []string) {
	for _, limit := range AllLimits() {
		before := limit.In(was.Budget.Limits)
		after := limit.In(next.Budget.Limits)
		if before != 0 && (after == 0 || after > before) {
			names = append(names, limit.Name)
		}
	}
	if next.Budget.TierMax > was.Budget.TierMax {
		names = append(names, "tier_max")
	}

	isRemoved := func(match effect.Match) bool {
		return !slices.ContainsFunc(next.Disclose, func(kept effect.Match) bool { return SameMatch(kept, match) })
	}
	if slices.ContainsFunc(was.Disclose, isRemoved) {
		names = append(names, "disclose")
	}
	if next.FateMin < was.FateMin {
		names = append(names, "fate_min")
	}

	closesSooner := was.Breaker.OpenBelow > 0 && next.Breaker.CloseAt < was.Breaker.CloseAt
	if next.Breaker.OpenBelow < was.Breaker.OpenBelow || closesSooner {
		names = append(names, "breaker")
	}
	return names
}

// Limits returns the lower of the policy's limits and the signed ones.
func (p *Policy) Limits() budget.Limits {
	if p.Floor == nil {
		return p.Budget.Limits
	}

	lower := func(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) } // 0 is no limit
	least := func(a, b budget.Amount) budget.Amount {
		return budget.Amount{Tokens: lower(a.Tokens, b.Tokens), Cost: lower(a.Cost, b.Cost)}
	}
	return budget.Limits{
		Session: least(p.Budget.Session, p.Floor.Budget.Session),
		Day:     least(p.Budget.Day, p.Floor.Budget.Day),
	}
}
