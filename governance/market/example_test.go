package market_test

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/governance/market"
)

// Two owners get licenses, one of them buys the other's, and the tax is paid out after an hour.
func Example() {
	rules := market.Rules{Supply: 1_000_000 * market.Credit}
	rules.UnitPrice[market.GPU] = 2 * market.Credit // price of free units
	rules.Capacity[market.GPU] = 10
	m, err := market.Bootstrap(market.NewInMemory(), rules, 0)
	if err != nil {
		fmt.Println(err)
		return
	}

	lab, shop := market.Actor{Owner: "lab"}, market.Actor{Owner: "shop"}
	for _, step := range []struct {
		by     market.Actor
		action market.Action
	}{
		{market.Actor{}, market.Grant{To: "lab", Amount: 100 * market.Credit}},
		{market.Actor{}, market.Grant{To: "shop", Amount: 100 * market.Credit}},
		{lab, market.Issue{Resource: market.GPU, Quantity: 4, Price: 20 * market.Credit}},
		{lab, market.Issue{Resource: market.GPU, Quantity: 2, Price: 10 * market.Credit}},
		{shop, market.Buy{License: 0, Limit: 20 * market.Credit, Price: 24 * market.Credit}},
		{lab, market.Issue{Resource: market.GPU, Quantity: 4, Price: 20 * market.Credit}}, // too much for one of two holders
	} {
		_, err := m.Apply(0, step.by, step.action)
		var refusal *market.RefusedError
		if errors.As(err, &refusal) {
			fmt.Println("refused:", refusal.Reason)
		} else if err != nil {
			fmt.Println(err)
			return
		}
	}

	settled, err := m.SettleEpoch(market.EpochMillis)
	if err != nil {
		fmt.Println(err)
		return
	}

	units, err := m.Units(market.EpochMillis, "shop")
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Printf("tax %d micro-credits, %d to each of %d holders; Gini %.4f; the shop may use %d gpu\n",
		settled.Tax, settled.Each, m.Head().Holders, settled.After.Gate.Float64(), units[market.GPU])
	// Output:
	// refused: gini-exceeded
	// tax 1700000 micro-credits, 850000 to each of 2 holders; Gini 0.2667; the shop may use 4 gpu
}

// A Gini coefficient is an exact ratio of integers.
func ExampleGiniOf() {
	g, err := market.GiniOf([]int64{1 * market.Credit, 1 * market.Credit, 4 * market.Credit})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(g.Millionths(), g.Exceeds(market.GiniLimitPercent))
	// Output: 333333 false
}
