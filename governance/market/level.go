package market

import "slices"

// spread computes how the Gini coefficient changes if high values are lowered.
type spread struct {
	values []int64 // ascending
	first  []Gini  // of the first i values
}

func spreadOf(sorted []int64) spread {
	s := spread{values: sorted, first: make([]Gini, len(sorted)+1)}
	for i, x := range sorted {
		s.first[i+1] = s.first[i]
		s.first[i+1].addLargest(x)
	}
	return s
}

// capped returns the coefficient of min(x, height) for all values x.
func (s *spread) capped(height int64) Gini {
	i, _ := slices.BinarySearch(s.values, height)
	below := s.first[i]
	above := int64(len(s.values)) - below.holders
	// Each value below differs from each value at the height by what it lacks.
	lack := uint128{lo: unsigned(height*below.holders - below.total)}
	return Gini{
		differences: below.differences.plus(lack.times(unsigned(above))),
		holders:     below.holders + above,
		total:       below.total + height*above,
	}
}

// cap returns the greatest height at which the gate's coefficient of min(x, height) is within the limit. If the values
// make the resource scarce, the standard coefficient must be within the limit too.
//
// A lower height never raises either coefficient, so binary search works. At a height of 1 both are at most 1/3.
// There must be at least one value, and all must be above 0.
func (s *spread) cap(capacity int64) int64 {
	highest := s.values[len(s.values)-1]

	// This counts the units before the cap. Otherwise, reclaiming a tenth of them would switch the stricter limit off.
	scarce := IsScarce(s.first[len(s.values)].total, capacity)

	tooHigh := func(height int64) bool {
		held := s.capped(height)
		if scarce && held.Exceeds(GiniLimitPercent) {
			return true
		}
		return held.OfCapacity(capacity).Exceeds(GiniLimitPercent)
	}
	return firstOf(2, highest+1, tooHigh) - 1
}

// IsScarce reports whether less than a tenth of a resource is free. Both arguments are units.
func IsScarce(licensed, capacity int64) bool { return 10*(capacity-licensed) < capacity }

// firstOf returns the first number from low on for which holds returns true, or high. holds must be monotonic. Package
// sort would use int, which has 32 bits on some processors.
func firstOf(low, high int64, holds func(int64) bool) int64 {
	for low < high {
		middle := low + (high-low)/2
		if holds(middle) {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return low
}
