package leaderanalysis

import (
	"errors"
	"maps"
	"slices"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// evaluateRules evaluates the conditions and reads the amounts of the rules that select the call. It does so for any
// agent, so that the result does not depend on the registry.
func (c *call) evaluateRules() {
	evidence := effect.Evidence{
		Signed:   effect.ReadList(pci.ReadObject(c.data)),
		Declared: c.declared,
		Found:    c.result.Effects,
		DryRun:   c.result.DryRun,
		Complete: c.result.Complete(),
		Rules:    c.policy.Rules,
	}

	evaluated := conditions{call: c, shares: map[condition.Share]*condition.Evaluation{}, holds: map[string]bool{}}
	decision := effect.Decide(c.policy.Rules, effect.Call{
		Tool:    c.tool,
		Effects: effect.Union(evidence.Signed, evidence.Added()),
		Clears:  evaluated.rulesOut,
	})

	c.result.Amounts = c.readAmounts(decision.Counted)
	c.result.Values = c.readValues(decision.Counted)
	for _, id := range slices.Sorted(maps.Keys(evaluated.holds)) {
		if evaluated.holds[id] {
			c.result.Held = append(c.result.Held, id)
		} else {
			c.result.Cleared = append(c.result.Cleared, id)
		}
	}
}

// conditions evaluates the conditions for one call.
type conditions struct {
	call   *call
	shares map[condition.Share]*condition.Evaluation
	holds  map[string]bool // by ID
}

// rulesOut reports whether the input shows that a rule's condition is false.
func (c *conditions) rulesOut(rule *effect.Rule) bool {
	if holds, known := c.holds[rule.When.ID]; known {
		return !holds
	}
	if c.call.unreadable {
		c.holds[rule.When.ID] = true
		return false
	}
	if !c.call.conditions.NeedsOnlyCall(rule.When.Text) {
		return false
	}

	holds, _ := c.evaluationFor(rule).Evaluate(rule.When.Text) // it holds after an error
	c.holds[rule.When.ID] = holds
	return !holds
}

func (c *conditions) evaluationFor(rule *effect.Rule) *condition.Evaluation {
	share := condition.ShareOf(rule)
	if c.shares[share] == nil {
		facts := &condition.Facts{Tool: c.call.tool, Args: c.call.args, Programs: c.call.sortedPrograms}
		facts.SetNow(c.call.signedMicros)
		c.shares[share] = c.call.conditions.Begin(facts)
		c.shares[share].Yield = c.call.yield
	}
	return c.shares[share]
}

func (c *call) sortedPrograms() ([]string, error) {
	if c.unknownPrograms {
		return nil, errors.New("cannot determine which programs the call runs")
	}
	return slices.Compact(slices.Sorted(slices.Values(c.programs))), nil
}

// readAmounts reads the arguments that the sender has signed as amounts, and those that the counted rules add up.
func (c *call) readAmounts(counted []int) (amounts []outcome.Amount) {
	// The state machine refuses a step with more or longer names.
	var names []string
	for _, signed := range c.amounts.Fields() {
		if len(names) < 2*constitution.LimitsMax && len(signed.Name) <= effect.ArgumentBytesMax {
			names = append(names, signed.Name)
		}
	}
	for _, i := range counted {
		if sum := c.policy.Rules[i].Above.Sum; sum != "" {
			names = append(names, sum)
		}
	}

	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		amounts = append(amounts, outcome.Amount{Argument: name, Millionths: c.readAmount(name)})
	}
	return amounts
}

func (c *call) readAmount(name string) (millionths int64) {
	if c.unreadable {
		return outcome.InvalidAmount
	}
	if c.yield != nil {
		c.yield()
	}

	millionths, err := condition.Amount(c.args, name)
	if err != nil {
		return outcome.InvalidAmount
	}
	return millionths
}
