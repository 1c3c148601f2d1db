package describe

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// RuleReason briefly explains why a rule applies to a call, as in "would delete all data".
func RuleReason(r *outcome.RuleDecision) string {
	switch {
	case r.Above != nil:
		return r.Above.String()
	case r.Effect != effect.Effect{}:
		return "would " + EffectInfinitive(r.Effect)
	case r.Verdict == effect.Ask:
		return "this call requires approval"
	}
	return "the agent is not allowed to make this call"
}

// RulesOf lists the rule that decided a call, followed by the others that applied, and those in audit mode.
func RulesOf(c *wire.Call) string {
	var names []string
	if c.Rule != "" {
		names = append(names, c.Rule)
	}
	names = append(names, c.OtherRules...)
	if c.ClaimedRule != "" {
		names = append(names, action.Word(c.ClaimedRule)+" (claimed)")
	}
	for _, name := range c.AuditRules {
		names = append(names, name+" (audit)")
	}
	return strings.Join(names, ", ")
}

// Amounts lists the amounts that a call counts toward limits, as in "amount 499.5".
func Amounts(c *wire.Call) string {
	var amounts []string
	for _, name := range slices.Sorted(maps.Keys(c.Amounts)) {
		amounts = append(amounts, name+" "+effect.FormatAmount(c.Amounts[name]))
	}
	return strings.Join(amounts, ", ")
}
