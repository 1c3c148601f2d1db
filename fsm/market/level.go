package market

import (
	"math/bits"
	"slices"
)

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

// cap returns the greatest height at which the coefficient of min(x, height) is within the limit, and false if nothing
// must be cut.
//
// A lower height never raises the coefficient, since min(x, c)/x does not rise with x, so binary search works. At the
// lowest value the coefficient is 0. There must be at least one value, and all must be above 0.
func (s *spread) cap() (height int64, needed bool) {
	lowest := s.values[0]
	highest := s.values[len(s.values)-1]
	if !s.capped(highest).Exceeds(GiniLimitPercent) {
		return highest, false
	}

	tooHigh := func(height int64) bool { return s.capped(height).Exceeds(GiniLimitPercent) }
	return firstOf(lowest+1, highest, tooHigh) - 1, true
}

// floor returns the lowest height at which no max(x, height) is below the mean divided by FloorDivisor.
func (s *spread) floor() int64 {
	all := s.first[len(s.values)]
	return firstOf(0, s.values[len(s.values)-1], func(height int64) bool {
		i, _ := slices.BinarySearch(s.values, height)
		total := all.total - s.first[i].total + height*int64(i)
		return !Gini{holders: all.holders, total: total}.belowFloor(height)
	})
}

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

// redeclare changes the prices of licenses so that they sum to total. Each license keeps one credit. The rest is shared
// in proportion to what each had above one credit, and a remainder goes to the oldest of these. total must be enough
// for one credit each.
func redeclare(licenses []License, total int64) {
	spare := total - int64(len(licenses))*Credit
	var above int64
	for i := range licenses {
		above += licenses[i].Price - Credit
	}

	remainder := spare
	var shared []*License // licenses that get a share
	for i := range licenses {
		l := &licenses[i]
		share := spare / int64(len(licenses))
		if above > 0 {
			share = proportion(spare, l.Price-Credit, above)
		}
		if above == 0 || l.Price > Credit {
			shared = append(shared, l)
		}
		l.Price = Credit + share
		remainder -= share
	}

	// Rounding has lost less than one micro-credit for each share.
	for _, l := range shared[:remainder] {
		l.Price++
	}
}

// proportion returns whole·part/all rounded down, for part ≤ all.
func proportion(whole, part, all int64) int64 {
	hi, lo := bits.Mul64(unsigned(whole), unsigned(part))
	quotient, _ := bits.Div64(hi, lo, unsigned(all))
	return int64(quotient) //nolint:gosec // at most whole
}
