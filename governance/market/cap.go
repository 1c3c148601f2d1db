package market

import "slices"

// capCurve computes the Gini coefficient that results from capping every holder at a given number of units.
type capCurve struct {
	values   []int64 // ascending
	prefixes []Gini  // prefixes[i] is the coefficient of values[:i]
}

// newCapCurve prepares to compute the Gini coefficient that results from capping every holder's units, for any cap. It
// precomputes the coefficient of every prefix of sorted, which holds each holder's units in ascending order.
func newCapCurve(sorted []int64) capCurve {
	c := capCurve{values: sorted, prefixes: make([]Gini, len(sorted)+1)}
	for i, x := range sorted {
		c.prefixes[i+1] = c.prefixes[i]
		c.prefixes[i+1].addLargest(x)
	}
	return c
}

// giniAtCap returns the Gini coefficient of min(x, unitCap) over all values x, in O(log n) time.
func (c *capCurve) giniAtCap(unitCap int64) Gini {
	i, _ := slices.BinarySearch(c.values, unitCap)
	below := c.prefixes[i]
	cappedCount := int64(len(c.values)) - below.holders

	// Capped values are equal, so only pairs of an uncapped and a capped value add to the differences. For each capped
	// value, they add the total distance of the uncapped values from the cap.
	shortfall := uint128{lo: unsigned(unitCap*below.holders - below.total)}
	return Gini{
		differences: below.differences.plus(shortfall.times(unsigned(cappedCount))),
		holders:     below.holders + cappedCount,
		total:       below.total + unitCap*cappedCount,
	}
}

// highestCap returns the highest cap on each holder's units at which the Gini coefficient is within its limit, counting
// free units as equally shared ([Gini.OfCapacity]). If less than a tenth of the resource is free, the standard
// coefficient of the held units must be within the limit too. There must be at least one value, and all must be
// positive.
func (c *capCurve) highestCap(capacity int64) int64 {
	highest := c.values[len(c.values)-1]

	// Determine scarcity before capping. Otherwise, a cap that frees a tenth of the units would turn off the limit on
	// the standard coefficient.
	scarce := IsScarce(c.prefixes[len(c.values)].total, capacity)

	exceedsLimit := func(unitCap int64) bool {
		held := c.giniAtCap(unitCap)
		if scarce && held.Exceeds(GiniLimitPercent) {
			return true
		}
		return held.OfCapacity(capacity).Exceeds(GiniLimitPercent)
	}

	// A lower cap never raises either coefficient, so binary search works. A cap of 1 always passes, because both are
	// then at most 1/3.
	return searchInt64(2, highest+1, exceedsLimit) - 1
}

// IsScarce reports whether less than a tenth of a resource is free. Both arguments are units.
func IsScarce(licensed, capacity int64) bool { return 10*(capacity-licensed) < capacity }

// searchInt64 returns the smallest number in [low, high) for which the monotonic predicate is true, or high if there is
// none. It is [sort.Search] for int64, because int has only 32 bits on some platforms.
func searchInt64(low, high int64, predicate func(int64) bool) int64 {
	for low < high {
		middle := low + (high-low)/2
		if predicate(middle) {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return low
}
