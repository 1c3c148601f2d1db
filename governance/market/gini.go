package market

import (
	"maps"
	"math/big"
	"slices"
)

const million = 1_000_000

// Gini is the standard Gini coefficient in millionths, rounded down: Σ|xᵢ−xⱼ| over all pairs of n values, divided by
// n·Σx. The market reports it, but no rule depends on it.
type Gini int64

// GiniOf returns the Gini coefficient of units, none of which may be negative. It is 0 if their sum is 0.
func GiniOf(units []int64) Gini {
	var d distribution
	for _, held := range units {
		d.add(held, 1)
	}
	return d.computeGini()
}

// Float64 returns the coefficient as a fraction from 0 to 1.
func (g Gini) Float64() float64 { return float64(g) / million }

// distribution is a histogram of the units that the holders of one resource have. It is much smaller than a list of the
// holders, because d distinct holdings take at least d²/2 units.
type distribution struct {
	counts  map[int64]int64 // number of holders, by their units
	holders int64           // sum of counts
	gini    *Gini           // cached; nil after a change
}

// add adds count holders that have the given units each. A negative count removes them.
func (d *distribution) add(units, count int64) {
	if d.counts == nil {
		d.counts = map[int64]int64{}
	}

	d.counts[units] += count
	if d.counts[units] == 0 {
		delete(d.counts, units)
	}

	d.holders += count
	d.gini = nil
}

// computeGini returns the Gini coefficient, in O(d log d) time for d distinct holdings unless it is cached.
func (d *distribution) computeGini() Gini {
	if d.gini != nil {
		return *d.gini
	}

	// A holding adds to the differences once for each smaller one, and subtracts once for each larger one. The sum can
	// exceed 64 bits.
	var differences big.Int
	var total, smaller int64
	for _, units := range slices.Sorted(maps.Keys(d.counts)) {
		count := d.counts[units]
		larger := d.holders - smaller - count
		term := big.NewInt(count * (smaller - larger))
		differences.Add(&differences, term.Mul(term, big.NewInt(units)))

		total += count * units
		smaller += count
	}

	d.gini = new(Gini)
	if total > 0 {
		denominator := new(big.Int).Mul(big.NewInt(d.holders), big.NewInt(total))
		differences.Mul(&differences, big.NewInt(million))
		*d.gini = Gini(differences.Quo(&differences, denominator).Int64())
	}
	return *d.gini
}

// distributions has the distribution of each resource.
type distributions [ResourceCount]distribution

// update replaces a holder's units of each resource. An owner counts only for the resources that it holds.
func (all *distributions) update(before, after [ResourceCount]int64) {
	for resource := range ResourceCount {
		if before[resource] == after[resource] {
			continue
		}

		if before[resource] > 0 {
			all[resource].add(before[resource], -1)
		}
		if after[resource] > 0 {
			all[resource].add(after[resource], 1)
		}
	}
}

// Gini returns the Gini coefficient of the units that the holders of a resource have.
func (m *Market) Gini(resource Resource) Gini { return m.distributions[resource].computeGini() }

// HighestGini returns the highest Gini coefficient of any resource.
func (m *Market) HighestGini() (highest Gini) {
	for resource := range ResourceCount {
		highest = max(highest, m.Gini(resource))
	}
	return highest
}
