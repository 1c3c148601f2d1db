package market

import (
	"errors"
	"fmt"
	"slices"
)

// ErrValues is returned by [GiniOf] for values out of range.
var ErrValues = errors.New("market: bad values")

// Gini is a Gini coefficient as an exact ratio: Σ|xi−xj| over all pairs, divided by n·Σx. With fewer than two holders,
// or if all values are 0, it is 0.
type Gini struct {
	differences uint128 // Σ|xi−xj| over all pairs
	holders     int64   // n
	total       int64   // Σx
}

// GiniOf returns the Gini coefficient of up to [HoldersMax] values in the range 0 to [ValueMax]. It runs in O(n log n)
// time.
func GiniOf(values []int64) (Gini, error) {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	outOfRange := n > 0 && (sorted[0] < 0 || sorted[n-1] > ValueMax)
	if n > HoldersMax || outOfRange {
		return Gini{}, fmt.Errorf("%w: %d of them, from %d to %d", ErrValues, n, sorted[0], sorted[n-1])
	}
	var g Gini
	for _, x := range sorted {
		g.addLargest(x)
	}
	return g, nil
}

// addLargest adds a value x that is at least as large as all previous ones. Its differences from them then sum to n·x −
// Σx.
func (g *Gini) addLargest(x int64) {
	g.differences = g.differences.plus(mul64(unsigned(x), unsigned(g.holders))).minus(uint128{lo: unsigned(g.total)})
	g.holders++
	g.total += x
}

// unsigned converts a non-negative n to uint64.
func unsigned(n int64) uint64 { return uint64(n) } //nolint:gosec // never negative

// Holders returns the number of values.
func (g Gini) Holders() int64 { return g.holders }

// Total returns the sum of the values.
func (g Gini) Total() int64 { return g.total }

// isDegenerate reports whether the coefficient is 0 by definition, because there are fewer than two values or all are
// zero.
func (g Gini) isDegenerate() bool { return g.holders < 2 || g.total == 0 }

func (g Gini) denominator() uint128 { return mul64(unsigned(g.holders), unsigned(g.total)) }

// Compare returns -1 if g < o, 0 if g == o, and +1 if g > o. The comparison is exact.
func (g Gini) Compare(o Gini) int {
	a, b := g.ratio()
	c, d := o.ratio()
	return compareRatios(a, b, c, d)
}

// ratio returns the coefficient as a fraction whose denominator is not 0.
func (g Gini) ratio() (numerator, denominator uint128) {
	if g.isDegenerate() {
		return uint128{}, uint128{lo: 1}
	}
	return g.differences, g.denominator()
}

// Exceeds reports whether the coefficient is greater than percent/100. The comparison is exact.
func (g Gini) Exceeds(percent int64) bool {
	if g.isDegenerate() {
		return false
	}
	return compareRatios(g.differences, g.denominator(), uint128{lo: unsigned(percent)}, uint128{lo: 100}) > 0
}

// Millionths returns the coefficient in millionths, rounded down. It is the same on every CPU.
func (g Gini) Millionths() int64 {
	if g.isDegenerate() {
		return 0
	}

	// Binary-search with exact comparisons instead of dividing floats.
	const million = 1_000_000
	return searchInt64(0, million, func(i int64) bool {
		return compareRatios(g.differences, g.denominator(), uint128{lo: unsigned(i + 1)}, uint128{lo: million}) < 0
	})
}

// Float64 returns the coefficient for display. It must not be used to make decisions.
func (g Gini) Float64() float64 {
	if g.isDegenerate() {
		return 0
	}
	return g.differences.toFloat64() / g.denominator().toFloat64()
}

// withEmptyHolder returns the coefficient after adding one holder whose value is 0.
func (g Gini) withEmptyHolder() Gini {
	g.differences = g.differences.plus(uint128{lo: unsigned(g.total)})
	g.holders++
	return g
}

// isAboveMean reports whether value is greater than the mean of g's values. The comparison is exact.
func (g Gini) isAboveMean(value int64) bool {
	return mul64(unsigned(value), unsigned(g.holders)).compare(uint128{lo: unsigned(g.total)}) > 0
}

// OfCapacity converts the standard Gini coefficient of the holders' units to the variant that limits purchases of a
// resource with the given capacity. Free units are treated as shared equally, so that small holders do not block others
// from acquiring unused units. One additional holder with no units is included, so that a monopoly does not appear
// perfectly equal.
func (g Gini) OfCapacity(capacity int64) Gini {
	g = g.withEmptyHolder()

	// A new federation document may have lowered the capacity below the licensed units.
	g.total = max(g.total, capacity)

	// A single unit cannot be shared, so reclaiming units could never bring it within the limit. Define its coefficient
	// as 0.
	if g.total == 1 {
		g.differences = uint128{}
	}
	return g
}

// Inequality holds the two Gini coefficients of a resource, or the maximum of each across several resources.
type Inequality struct {
	Gate     Gini // coefficient limited by the gate; see [Gini.OfCapacity]
	Holdings Gini // standard coefficient of the holders' units; an epoch limits it if the resource is scarce
}

func maxGini(a, b Gini) Gini {
	if b.Compare(a) > 0 {
		return b
	}
	return a
}
