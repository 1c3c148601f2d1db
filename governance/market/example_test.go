package market_test

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/governance/market"
)

// One owner licenses all GPUs, another recalls its floor, and the tax is paid out after an hour.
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
		{lab, market.Issue{Resource: market.GPU, Quantity: 10, Price: 50 * market.Credit}},
		{shop, market.Buy{License: 0, Quantity: 4, Limit: 8 * market.Credit, Price: 24 * market.Credit}},
		{lab, market.Buy{License: 1, Limit: 24 * market.Credit, Price: 24 * market.Credit}}, // the shop keeps its floor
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
		settled.Tax, settled.Each, m.Head().Holders, settled.Gini.Float64(), units[market.GPU])
	// Output:
	// refused: seller-below-floor
	// tax 2700000 micro-credits, 1350000 to each of 2 holders; Gini 0.1000; the shop may use 4 gpu
}

func ExampleGiniOf() {
	fmt.Println(market.GiniOf([]int64{1, 1, 4}).Float64())
	// Output: 0.333333
}
