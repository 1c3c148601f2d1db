package sim

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/test/kit/check"
)

// TestTrading_DependsOnSeed runs one market for two epochs.
func TestTrading_DependsOnSeed(t *testing.T) {
	check.E2E(t)
	seen := map[float64]bool{}
	for _, seed := range []string{"4", "5"} {
		rep := simulate(t, planOf(t, "{nodes: 1, regions: 1, rate: 100, trading: true, seed: "+seed+"}"))
		if len(rep.Epochs) != 2 {
			t.Fatalf("seed %s gave the epochs %+v, want two", seed, rep.Epochs)
		}

		checkMarket(t, rep)
		seen[*rep.Gini()] = true
	}

	if len(seen) != 2 {
		t.Errorf("two seeds gave the Gini coefficients %v, want different ones", seen)
	}
}

// checkMarket checks that owners competed in every epoch, that the auditor has seen recalls and sales, and that the
// holdings stayed within the target.
func checkMarket(t *testing.T, rep *report.Report) {
	t.Helper()
	for _, epoch := range rep.Epochs {
		if epoch.Licensed <= 0.9 || epoch.Holders < 3 || epoch.LargestShare*float64(epoch.Holders) < 1 {
			t.Errorf("an epoch ended as %+v, want a full market with several holders", epoch)
		}
	}

	for _, name := range []string{invariant.Recalls, invariant.Property} {
		at := slices.IndexFunc(rep.Invariants, func(i report.Invariant) bool { return i.Name == name })
		if at < 0 || rep.Invariants[at].Checks == 0 {
			t.Errorf("the auditor never checked that %s", name)
		}
	}

	if p := rep.Proofs; p.Declined == 0 || p.Declined > p.Trades {
		t.Errorf("the market declined %d trades and accepted %d, want some declined, but fewer", p.Declined, p.Trades)
	}
	checkVerdict(t, rep, "Gini", report.Met)
}
