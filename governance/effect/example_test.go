package effect_test

import (
	"fmt"

	"github.com/bizra/bizra/governance/effect"
)

// The strictest rule that matches decides. Rules usually come from a constitution.
func ExampleDecide() {
	deletes := []effect.Verb{effect.Delete}
	rules := []effect.Rule{
		{Name: "deletions", Decision: effect.Ask, Match: effect.Match{Does: deletes}},
		{Name: "home", Decision: effect.Deny, Match: effect.Match{Does: deletes, Where: []effect.Place{effect.InHome}}},
	}

	for _, e := range []effect.Effect{
		{Does: effect.Write, What: effect.Files, Where: effect.InHome},
		{Does: effect.Delete, What: effect.Files, Where: effect.InProject},
		{Does: effect.Delete, What: effect.Files, Where: effect.InHome},
	} {
		decision := effect.Decide(rules, effect.Call{Effects: []effect.Effect{e}})
		fmt.Printf("%v: %s\n", e, decision.Verdict)
	}
	// Output:
	// change files in the home directory: allow
	// delete files: ask
	// delete files in the home directory: deny
}
