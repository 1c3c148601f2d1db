package market_test

import (
	"math"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/vectors"
)

func TestVectors_Gini(t *testing.T) {
	var file struct {
		Cases []struct {
			Values []float64
			Gini   float64
		}
	}

	vectors.Load(t, "gini.json", &file)
	unequal := 0
	for i, c := range file.Cases {
		values := make([]int64, len(c.Values))
		for j, v := range c.Values {
			values[j] = int64(math.Round(v * market.Credit))
		}

		if got := market.GiniOf(values); math.Abs(float64(got)-c.Gini*1e6) > 1 {
			t.Errorf("case %d: %d millionths, want %v", i, got, c.Gini)
		}
		if c.Gini > 0 {
			unequal++
		}
	}

	if len(file.Cases) != 60 || unequal < 30 {
		t.Errorf("%d cases, %d of them above 0", len(file.Cases), unequal)
	}
}

// The sum of the differences exceeds 64 bits in a full market.
func TestGiniOf_LargestMarket(t *testing.T) {
	units := make([]int64, market.HoldersMax)
	for i := range units[:market.HoldersMax/4] {
		units[i] = market.CapacityMax
	}
	check.Equal(t, market.GiniOf(units), 750_000)
}
