package market

import (
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func drawValues(t *rapid.T, holdersMax int) []int64 {
	largest := rapid.SampledFrom([]int64{1, 4, 200, LicensesMax * QuantityMax}).Draw(t, "largest")
	n := rapid.IntRange(1, holdersMax).Draw(t, "holders")
	r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	values := make([]int64, n)
	for i := range values {
		values[i] = 1 + r.Int64N(largest)
		if r.IntN(4) == 0 {
			values[i] = 1
		}
	}

	slices.Sort(values)
	return values
}

func capValues(values []int64, unitCap int64) []int64 {
	capped := make([]int64, len(values))
	for i, v := range values {
		capped[i] = min(v, unitCap)
	}
	return capped
}

// The cap must satisfy the Gini limit, and a cap that is one unit higher must not.
func TestCapCurve_FindsHighestCap(t *testing.T) {
	cappedCases := 0
	rapid.Check(t, func(t *rapid.T) {
		values := drawValues(t, 60)
		s := newCapCurve(values)
		for range 5 {
			height := rapid.Int64Range(0, values[len(values)-1]+5).Draw(t, "height")
			if got := s.giniAtCap(height); got != naiveGini(capValues(values, height)) {
				t.Fatalf("cut at %d: %+v, by the definition %+v", height, got, naiveGini(capValues(values, height)))
			}
		}

		capacity := rapid.Int64Range(0, 2*naiveGini(values).total).Draw(t, "capacity")
		height := s.highestCap(capacity)
		scarce := float64(naiveGini(values).total) > 0.9*float64(capacity)
		exceeds := func(height int64) bool {
			g := naiveGini(capValues(values, height))
			return g.OfCapacity(capacity).Exceeds(GiniLimitPercent) || scarce && g.Exceeds(GiniLimitPercent)
		}
		if height < 1 || exceeds(height) {
			t.Fatalf("the cap %d exceeds a limit", height)
		}
		if height == values[len(values)-1] {
			return
		}

		cappedCases++
		if !exceeds(height + 1) {
			t.Fatalf("a cap of %d would do, and it is %d", height+1, height)
		}
	})

	if cappedCases == 0 {
		t.Error("no market needed a cap")
	}
}
