package describe

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// RulesOf lists the rule that decided a call, followed by the others that applied, and those in audit mode.
func RulesOf(c *wire.Call) string {
	var names []string
	if c.Rule != "" {
		names = append(names, c.Rule)
	}
	names = append(names, c.OtherRules...)
	if c.ClaimedRule != "" {
		names = append(names, format.Word(c.ClaimedRule)+" (claimed)")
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
