package sim

import (
	"testing"

	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/test/kit/check"
)

// TestTrading_DependsOnSeed runs one market for two epochs. With these seeds, the first one also needs the limit
// on scarce resources.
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

// checkMarket checks that owners competed in every epoch, that settlements had to intervene, and that they kept the
// limit.
func checkMarket(t *testing.T, rep *report.Report) {
	t.Helper()
	var reclaimed int64
	for _, epoch := range rep.Epochs {
		reclaimed += epoch.Reclaimed
		if !epoch.Scarce || epoch.Holders < 3 || epoch.LargestShare*float64(epoch.Holders) < 1 {
			t.Errorf("an epoch ended as %+v, want a full market with several holders", epoch)
		}
	}

	if p := rep.Proofs; reclaimed == 0 || p.Declined == 0 || p.Declined > p.Trades {
		t.Errorf("epochs reclaimed %d gpus, and the market declined %d trades and accepted %d; want some of each",
			reclaimed, p.Declined, p.Trades)
	}
	checkVerdict(t, rep, "Gini", report.Met)
}
