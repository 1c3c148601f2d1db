package market

import "slices"

// capCurve computes how the Gini coefficient changes if high values are lowered.
type capCurve struct {
	values   []int64 // ascending
	prefixes []Gini  // of the first i values
}

func newCapCurve(sorted []int64) capCurve {
	s := capCurve{values: sorted, prefixes: make([]Gini, len(sorted)+1)}
	for i, x := range sorted {
		s.prefixes[i+1] = s.prefixes[i]
		s.prefixes[i+1].addLargest(x)
	}
	return s
}

// giniAtCap returns the coefficient of min(x, height) for all values x.
func (s *capCurve) giniAtCap(unitCap int64) Gini {
	i, _ := slices.BinarySearch(s.values, unitCap)
	below := s.prefixes[i]
	cappedCount := int64(len(s.values)) - below.holders
	// Each value below differs from each value at the height by what it lacks.
	shortfall := uint128{lo: unsigned(unitCap*below.holders - below.total)}
	return Gini{
		differences: below.differences.plus(shortfall.times(unsigned(cappedCount))),
		holders:     below.holders + cappedCount,
		total:       below.total + unitCap*cappedCount,
	}
}

// highestCap returns the greatest height at which the gate's coefficient of min(x, height) is within the limit. If the
// values make the resource scarce, the standard coefficient must be within the limit too.
//
// A lower height never raises either coefficient, so binary search works. At a height of 1 both are at most 1/3.
// There must be at least one value, and all must be above 0.
func (s *capCurve) highestCap(capacity int64) int64 {
	highest := s.values[len(s.values)-1]

	// This counts the units before the cap. Otherwise, reclaiming a tenth of them would switch the stricter limit off.
	scarce := IsScarce(s.prefixes[len(s.values)].total, capacity)

	exceedsLimit := func(unitCap int64) bool {
		held := s.giniAtCap(unitCap)
		if scarce && held.Exceeds(GiniLimitPercent) {
			return true
		}
		return held.OfCapacity(capacity).Exceeds(GiniLimitPercent)
	}
	return searchInt64(2, highest+1, exceedsLimit) - 1
}

// IsScarce reports whether less than a tenth of a resource is free. Both arguments are units.
func IsScarce(licensed, capacity int64) bool { return 10*(capacity-licensed) < capacity }

// searchInt64 returns the first number from low on for which holds returns true, or high. holds must be monotonic.
// Package sort would use int, which has 32 bits on some processors.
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
