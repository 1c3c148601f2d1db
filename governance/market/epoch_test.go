package market_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/market"
)

// TestEpoch_WorkedExample checks the example in docs/reference/market.md.
func TestEpoch_WorkedExample(t *testing.T) {
	m := marketWithGPUHolders(t, 64, 44, 1, 1)
	s := mustSettleEpoch(t, m, start+hour)

	got := [...]int64{s.Before.Gate.Millionths(), s.Freed, s.After.Gate.Millionths(), s.After.Holdings.Millionths(), s.Tax}
	if want := [...]int64{515_625, 15, 339_843, 602_150, 2_300_000}; got != want {
		t.Errorf("the epoch settled %v, want %v", got, want)
	}
	wantLicense(t, m, 0, 29, 29*credit)
	wantLicense(t, m, 1, 1, credit)
}

func TestEpoch_ReclaimsLatestLicenseFirst(t *testing.T) {
	m := marketWithGPUHolders(t, 64, 30)
	newer := mustApply(t, m, start, actorFor("a"), issueGPUs(10)).License
	cpus := mustApply(t, m, start, actorFor("a"), market.Issue{Quantity: 100, Price: credit}).License
	if err := m.Adopt(start, rulesWithGPUs(20)); err != nil {
		t.Fatal(err)
	}

	mustSettleEpoch(t, m, start+hour)
	wantLicense(t, m, 0, 14, 14*credit)
	wantLicense(t, m, newer, 0, 0)
	wantLicense(t, m, cpus, 100, credit)
}

// The market has 64 GPUs. The cases include the examples in docs/reference/market.md.
func TestEpoch_LimitsHoldingsOfScarceResource(t *testing.T) {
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
			s := mustSettleEpoch(t, marketWithGPUHolders(t, 64, held...), start+hour)
			if got := s.After.Holdings.Millionths(); s.Freed != test.freed || got != test.gini {
				t.Errorf("the epoch freed %d gpus and left a Gini of holdings of %d, want %d and %d",
					s.Freed, got, test.freed, test.gini)
			}
		})
	}
}
