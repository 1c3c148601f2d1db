package budget_test

import (
	"fmt"

	"github.com/bizra/bizra/governance/budget"
)

func ExampleTier_Calls() {
	for tier := budget.Nano; tier <= budget.Mega; tier++ {
		fmt.Println(tier, tier.Calls())
	}
	// Output:
	// nano 7
	// micro 21
	// meso 126
	// macro 1134
	// mega 100000
}

// A gateway adds up the cost of model calls, and compares the sum with the session's limit.
func ExampleLimits() {
	limits := budget.Limits{Session: budget.Amount{Cost: 5 * budget.Dollar}}

	var spent budget.Amount
	for spent.Cost < limits.Session.Cost {
		spent = spent.Plus(budget.Amount{Tokens: 400_000, Cost: 2 * budget.Dollar})
	}
	fmt.Printf("stopped after %d tokens and $%d\n", spent.Tokens, spent.Cost/budget.Dollar)
	// Output: stopped after 1200000 tokens and $6
}
