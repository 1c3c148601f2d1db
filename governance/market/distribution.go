package market

import (
	"slices"
	"sort"
)

// bucketSizeMax is the maximum number of values in a bucket. A full market then has about 500 buckets.
const bucketSizeMax = 512

// distribution is a sorted multiset of the holders' units of one resource, with an incrementally updated Gini
// coefficient. It is split into buckets, so that an update shifts only the values of one bucket. The bucket boundaries
// never affect a result.
type distribution struct {
	buckets []bucket // at least one; only the last may be empty
	gini    Gini
}

type bucket struct {
	values []int64 // ascending
	sum    int64
}

func newBucket(sorted []int64) bucket {
	b := bucket{values: slices.Clone(sorted)}
	for _, x := range sorted {
		b.sum += x
	}
	return b
}

// newDistribution returns a sorted multiset of the given values, the holders' units of one resource, that tracks their
// Gini coefficient. The values must be in ascending order.
func newDistribution(sorted []int64) distribution {
	var d distribution
	for _, x := range sorted {
		d.gini.addLargest(x)
	}

	for part := range slices.Chunk(sorted, bucketSizeMax/2) { // half full, to leave room for inserts
		d.buckets = append(d.buckets, newBucket(part))
	}

	if len(d.buckets) == 0 {
		d.buckets = []bucket{{}}
	}
	return d
}

// locate returns the bucket in which v belongs, and v's position in it. distance is Σ|v−x| over all values x, which is
// what inserting or removing v changes in the Gini numerator.
func (d *distribution) locate(v int64) (bucketIndex, at int, distance uint128) {
	bucketIndex = sort.Search(len(d.buckets)-1, func(i int) bool {
		sorted := d.buckets[i].values
		return sorted[len(sorted)-1] >= v
	})

	var below, sum int64 // count and sum of the values below v
	for i := range d.buckets[:bucketIndex] {
		below += int64(len(d.buckets[i].values))
		sum += d.buckets[i].sum
	}

	at, _ = slices.BinarySearch(d.buckets[bucketIndex].values, v)
	for _, x := range d.buckets[bucketIndex].values[:at] {
		sum += x
	}

	below += int64(at)

	// Each value x below v adds v − x to the distance, and each other one x − v.
	added := mul64(unsigned(v), unsigned(below)).plus(uint128{lo: unsigned(d.gini.total - sum)})
	subtracted := mul64(unsigned(v), unsigned(d.gini.holders-below)).plus(uint128{lo: unsigned(sum)})
	return bucketIndex, at, added.minus(subtracted)
}

// insert adds v, one holder's units, to the sorted multiset and updates its Gini coefficient. It splits a bucket that
// overflows.
func (d *distribution) insert(v int64) {
	bucketIndex, at, distance := d.locate(v)
	d.gini.differences = d.gini.differences.plus(distance)
	d.gini.holders++
	d.gini.total += v

	b := &d.buckets[bucketIndex]
	b.values = slices.Insert(b.values, at, v)
	b.sum += v
	if len(b.values) > bucketSizeMax {
		lower := newBucket(b.values[:bucketSizeMax/2])
		upper := newBucket(b.values[bucketSizeMax/2:])
		d.buckets = slices.Replace(d.buckets, bucketIndex, bucketIndex+1, lower, upper)
	}
}

// remove removes one occurrence of v, one holder's units, from the sorted multiset and updates its Gini coefficient. It
// reports whether v was present.
func (d *distribution) remove(v int64) bool {
	bucketIndex, at, distance := d.locate(v)
	b := &d.buckets[bucketIndex]
	if at == len(b.values) || b.values[at] != v {
		return false
	}
	d.gini.differences = d.gini.differences.minus(distance) // v itself adds nothing to it
	d.gini.holders--
	d.gini.total -= v

	b.values = slices.Delete(b.values, at, at+1)
	b.sum -= v
	if len(b.values) == 0 && len(d.buckets) > 1 {
		d.buckets = slices.Delete(d.buckets, bucketIndex, bucketIndex+1)
	}
	return true
}

// holdings collects the units of each holder, by resource.
type holdings [ResourceCount][]int64

// add records a holder's units of each resource that it has a license for.
func (h *holdings) add(holder *Holder) {
	for resource, units := range holder.Units {
		if units > 0 {
			h[resource] = append(h[resource], units)
		}
	}
}

// toDistributions sorts h in place, and returns the distribution of each resource: the holders' units with their Gini
// coefficient.
func (h *holdings) toDistributions() (all [ResourceCount]distribution) {
	for resource, units := range h {
		slices.Sort(units)
		all[resource] = newDistribution(units)
	}
	return all
}
