package market_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/market"
)

// scarce returns rules with few gpus.
func scarce(capacity int64) market.Rules {
	rules := plenty()
	rules.Capacity[market.GPU] = capacity
	return rules
}

func gpus(units int64) market.Issue {
	return market.Issue{Resource: market.GPU, Quantity: units, Price: units * credit}
}

// holding returns a market in which owners a, b and so on have licenses 0, 1 and so on, at one credit for a gpu.
func holding(t *testing.T, capacity int64, units ...int64) *market.Market {
	t.Helper()
	m := bootstrap(t, scarce(capacity))
	grant(t, m, start, "new", 1000)
	for i, n := range units {
		owner := string(rune('a' + i))
		grant(t, m, start, owner, 1000)
		must(t, m, start, by(owner), gpus(n))
	}
	return m
}

func wantLicense(t *testing.T, m *market.Market, number, units, price int64) market.License {
	t.Helper()
	license, _, err := m.License(number)
	if err != nil || license.Quantity != units || license.Price != price {
		t.Errorf("license %d is %+v (%v), want %d units at %d", number, license, err, units, price)
	}
	return license
}

// TestGiniGate checks that a refusal needs all three conditions of the gate.
func TestGiniGate(t *testing.T) {
	buy := func(units int64) market.Buy {
		return market.Buy{Quantity: units, Limit: market.ValueMax, Price: credit}
	}
	for _, test := range []struct {
		name     string
		capacity int64
		held     []int64
		owner    string
		action   market.Action
		passes   bool
	}{
		{"sole holder within the limit", 64, nil, "new", gpus(44), true},
		{"sole holder above the limit", 64, nil, "new", gpus(45), false},
		{"at most an equal share", 64, []int64{44, 1}, "b", gpus(15), true},
		{"newcomer raises the coefficient", 64, []int64{44}, "new", gpus(5), true},
		{"large holder raises it", 64, []int64{44, 1}, "a", gpus(1), false},
		{"large holder lowers it", 64, []int64{44, 1, 1, 1}, "b", buy(20), true},
		{"buying a holder out", 64, []int64{20, 20}, "b", buy(20), false},
		{"first unit", 2, []int64{1, 1}, "new", buy(1), true},
		{"only unit", 1, []int64{1}, "new", buy(1), true},
		{"another resource", 64, []int64{44, 1}, "a", market.Issue{Quantity: 500, Price: credit}, true},
		{"prices do not count", 64, []int64{44, 1}, "a", market.Reassess{Price: 900 * credit}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := holding(t, test.capacity, test.held...)
			if test.passes {
				must(t, m, start, by(test.owner), test.action)
			} else {
				_, err := m.Apply(start, by(test.owner), test.action)
				wantRefused(t, err, market.ReasonGini)
			}
			epoch(t, m, start+hour)
		})
	}
}

func TestPartialPurchase(t *testing.T) {
	m := holding(t, 64, 3)
	must(t, m, start, by("a"), market.Reassess{Price: 10 * credit})

	got := must(t, m, start+hour/2, by("new"), market.Buy{Quantity: 1, Limit: 4 * credit, Price: 7 * credit})
	if got.Paid != 3_333_334 {
		t.Errorf("a third of 10 credits cost %d, want it rounded up", got.Paid)
	}

	wantLicense(t, m, got.License, 1, 7*credit)
	if rest := wantLicense(t, m, 0, 2, 6_666_666); rest.DeclaredMillis != start || rest.Owner != "a" {
		t.Errorf("the rest is %+v, want it the seller's and not renewed", rest)
	}
}

func TestRaisedPriceBindsAfterAMinute(t *testing.T) {
	m := holding(t, 64, 4)
	must(t, m, start, by("a"), market.Reassess{Price: 20 * credit})
	must(t, m, start, by("a"), market.Reassess{Price: 40 * credit})

	for _, want := range []struct{ after, paid int64 }{
		{0, credit}, {market.RaiseMillis - 1, credit}, {market.RaiseMillis, 10 * credit},
	} {
		got := must(t, m, start+want.after, by("new"), market.Buy{Quantity: 1, Limit: 10 * credit, Price: credit})
		if got.Paid != want.paid {
			t.Errorf("%d ms after the raise a unit cost %d, want %d", want.after, got.Paid, want.paid)
		}
	}
}

// TestWorkedExample checks the example in docs/reference/market.md.
func TestWorkedExample(t *testing.T) {
	m := holding(t, 64, 44, 1, 1)
	s := epoch(t, m, start+hour)

	got := [...]int64{s.Before.Gate.Millionths(), s.Freed, s.After.Gate.Millionths(), s.After.Holdings.Millionths(), s.Tax}
	if want := [...]int64{515_625, 15, 339_843, 602_150, 2_300_000}; got != want {
		t.Errorf("the epoch settled %v, want %v", got, want)
	}
	wantLicense(t, m, 0, 29, 29*credit)
	wantLicense(t, m, 1, 1, credit)
}

func TestEpochFreesTheNewestUnitsOfOneResource(t *testing.T) {
	m := holding(t, 64, 30)
	newer := must(t, m, start, by("a"), gpus(10)).License
	cpus := must(t, m, start, by("a"), market.Issue{Quantity: 100, Price: credit}).License
	if err := m.Adopt(start, scarce(20)); err != nil {
		t.Fatal(err)
	}

	epoch(t, m, start+hour)
	wantLicense(t, m, 0, 14, 14*credit)
	wantLicense(t, m, newer, 0, 0)
	wantLicense(t, m, cpus, 100, credit)
}

// TestEpoch_LimitsHoldingsOfAScarceResource has 64 gpus. It includes the examples in docs/reference/market.md.
func TestEpoch_LimitsHoldingsOfAScarceResource(t *testing.T) {
	for _, test := range []struct {
		name        string
		large       []int64
		others      int // with one gpu each
		freed, gini int64
	}{
		{"more than a tenth is free", []int64{44}, 13, 20, 577_220},
		{"less than a tenth is free", []int64{44}, 14, 34, 350_000},
		{"two small holders", []int64{30, 30}, 2, 50, 333_333},
	} {
		t.Run(test.name, func(t *testing.T) {
			held := slices.Concat(test.large, slices.Repeat([]int64{1}, test.others))
			s := epoch(t, holding(t, 64, held...), start+hour)
			if got := s.After.Holdings.Millionths(); s.Freed != test.freed || got != test.gini {
				t.Errorf("the epoch freed %d gpus and left a Gini of holdings of %d, want %d and %d",
					s.Freed, got, test.freed, test.gini)
			}
		})
	}
}
