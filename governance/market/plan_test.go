package market_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

// list returns what a client can read of the market.
func (tm *testMarket) list(t fataler) *market.Listing {
	head := tm.Head()
	listing := &market.Listing{Rules: tm.Rules(), Pot: head.Pot, NextEpochMillis: head.StartMillis + (head.Epoch+1)*hour}
	for _, h := range tm.holders(t) {
		listing.Holders = append(listing.Holders,
			market.Holder{Owner: h.Owner, Balance: h.Balance, TaxedMillis: h.TaxedMillis, Recalled: h.Recalled})
	}

	_ = tm.store.Licenses(func(l market.License) error {
		l.Raise = 0
		listing.Licenses = append(listing.Licenses, l)
		return nil
	})
	return listing
}

// follow plans a purchase, and checks that the market accepts each step at no more than the region's price.
func (tm *testMarket) follow(t fataler, owner string, wanted market.Issue) *market.Plan {
	plan, err := tm.list(t).PlanPurchase(tm.now, owner, wanted)
	if err != nil {
		t.Fatalf("plan %+v for %s: %v", wanted, owner, err)
	}

	if tm.IsEpochDue(tm.now) {
		tm.settleAndCheck(t, eventCounts{})
	}
	for _, step := range plan.Steps {
		result, err := tm.Apply(tm.now, actorFor(owner), step.Action(wanted.Resource))
		if err != nil {
			t.Fatalf("the market denied the planned %+v: %v", step, err)
		}
		if most := step.Quantity * tm.Rules().UnitPrice[wanted.Resource]; result.Paid > most {
			t.Fatalf("the planned %+v cost %d, want at most %d", step, result.Paid, most)
		}
	}
	return plan
}

func (tm *testMarket) planAndBuy(t *testing.T, owner int, units int64) *market.Plan {
	t.Helper()
	return tm.follow(t, fmt.Sprint(owner), market.Issue{Resource: market.GPU, Quantity: units, Price: units * dear})
}

// In each case, the last owner wants GPUs.
func TestListing_PlanPurchase(t *testing.T) {
	for _, c := range []struct {
		name     string
		held     []int64 // of 64
		prepare  func(*testing.T, *testMarket)
		wanted   int64
		steps    string // units, and the license that they are from
		obstacle market.Reason
	}{
		{name: "free units", held: []int64{10, 0}, wanted: 54, steps: "54 free;"},
		{name: "free units, then a recall", held: []int64{60, 0}, wanted: 10, steps: "4 free;6 of 0;"},
		{name: "no more than the floor", held: []int64{60, 0}, wanted: 30, steps: "4 free;17 of 0;"},
		{name: "the largest holder first", held: []int64{30, 34, 0}, wanted: 14, steps: "13 of 1;1 of 0;"},
		{name: "nothing above the floor", held: []int64{34, 30}, wanted: 1},
		{
			name: "unpaid units beyond the floor", held: []int64{30, 32, 0}, wanted: 40, steps: "2 free;30 of 0;",
			prepare: func(t *testing.T, tm *testMarket) {
				tm.payAway(t, 0)
				tm.now++
			},
		},
		{
			name: "units that a due epoch frees", held: []int64{64, 0}, wanted: 64, steps: "64 free;",
			prepare: func(_ *testing.T, tm *testMarket) { tm.now += market.LapseMillis },
		},
		{
			name: "the rest of today's recalls", held: []int64{64, 0}, wanted: 21, steps: "6 of 0;",
			obstacle: market.ReasonRecallsUsed,
			prepare: func(t *testing.T, tm *testMarket) {
				tm.must(t, 1, market.Release{License: tm.must(t, 1, recall(0, 15)).License})
				tm.must(t, 0, issueGPUs(15))
				tm.must(t, 0, market.Reassess{License: 2, Price: 15 * dear})
				tm.now += market.RaiseMillis
			},
		},
		{
			name: "credits for a part, after tax", held: []int64{60, 0}, wanted: 10, steps: "4 free;5 of 0;",
			obstacle: market.ReasonBalance,
			prepare: func(t *testing.T, tm *testMarket) {
				tm.must(t, 1, market.Pay{To: "partner", Amount: tm.record(1).Balance - 10*credit})
			},
		},
		{
			name: "the largest licenses of the resource", held: []int64{4, 0}, wanted: 21, steps: "15 of 2;6 of 3;",
			prepare: func(t *testing.T, tm *testMarket) {
				tm.must(t, 0, market.Issue{Resource: market.CPU, Quantity: 100, Price: dear})
				for range 4 {
					tm.must(t, 0, market.Issue{Resource: market.GPU, Quantity: 15, Price: 15 * dear})
				}
			},
		},
		{
			name: "several unpaid licenses at once", held: []int64{0, 0}, wanted: 64, steps: "64 of 1;",
			prepare: func(t *testing.T, tm *testMarket) {
				tm.must(t, 0, market.Issue{Resource: market.CPU, Quantity: 100, Price: dear})
				tm.must(t, 0, issueGPUs(32))
				tm.must(t, 0, issueGPUs(32))
				tm.payAway(t, 0)
				tm.now++
			},
		},
		{
			name: "credits from a due epoch", held: []int64{63, 1}, wanted: 10, steps: "10 of 0;",
			prepare: func(t *testing.T, tm *testMarket) {
				tm.now += hour - 1
				tm.must(t, 0, market.Reassess{License: 0, Price: 63 * dear}) // pays its tax into the pot
				tm.must(t, 1, market.Reassess{License: 1, Price: credit})
				tm.must(t, 1, market.Pay{To: "partner", Amount: tm.record(1).Balance - credit})
				tm.now++
			},
		},
		{
			name: "no credits", held: []int64{64, 0}, wanted: 1, obstacle: market.ReasonBalance,
			prepare: func(t *testing.T, tm *testMarket) { tm.payAway(t, 1) },
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			tm := newDearMarket(t, 64, c.held...)
			if c.prepare != nil {
				c.prepare(t, tm)
			}
			plan := tm.planAndBuy(t, len(c.held)-1, c.wanted)

			var steps string
			var units int64
			for _, step := range plan.Steps {
				source := "free"
				if step.From != nil {
					source = fmt.Sprint("of ", step.From.Number)
				}
				steps += fmt.Sprintf("%d %s;", step.Quantity, source)
				units += step.Quantity
				check.Equal(t, step.Price, step.Quantity*dear)
			}
			check.Equal(t, steps, c.steps)
			check.Equal(t, plan.Units, units)

			check.Equal(t, plan.Obstacle, c.obstacle)
		})
	}
}

// A client reads the holders and the licenses at different times.
func TestListing_IgnoresLicenseOfUnlistedOwner(t *testing.T) {
	listing := newDearMarket(t, 64, 60, 0).list(t)
	listing.Holders = listing.Holders[1:]

	plan, err := listing.PlanPurchase(start, "1", issueGPUs(4))
	check.NoError(t, err)
	check.Equal(t, plan.Units, 4)
}

func TestListing_DeclaresAtLeastOneCreditPerStep(t *testing.T) {
	plan := newDearMarket(t, 64, 60, 0).follow(t, "1", market.Issue{Resource: market.GPU, Quantity: 10, Price: credit})
	check.Equal(t, plan.Units, 10)
}
