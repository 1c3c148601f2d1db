package market

import (
	"slices"
	"sort"
)

// groupMax is the most values in a group. A market has at most some 500 groups then.
const groupMax = 512

// values holds the units of each holder in ascending order, and their Gini coefficient. They are in groups, so that a
// change moves only the values of one group. The division into groups does not affect any result.
type values struct {
	groups []group // at least one; only the last may be empty
	gini   Gini
}

type group struct {
	values []int64 // ascending
	sum    int64
}

func groupOf(sorted []int64) group {
	g := group{values: slices.Clone(sorted)}
	for _, x := range sorted {
		g.sum += x
	}
	return g
}

func valuesOf(sorted []int64) values {
	var t values
	for _, x := range sorted {
		t.gini.addLargest(x)
	}

	for part := range slices.Chunk(sorted, groupMax/2) { // leaves room for more
		t.groups = append(t.groups, groupOf(part))
	}

	if len(t.groups) == 0 {
		t.groups = []group{{}}
	}
	return t
}

// find returns the group to which v belongs, and v's position in it. distance is Σ|v−x| over all values x.
func (t *values) find(v int64) (in, at int, distance uint128) {
	in = sort.Search(len(t.groups)-1, func(i int) bool {
		sorted := t.groups[i].values
		return sorted[len(sorted)-1] >= v
	})
	var below, sum int64 // number and sum of the values below v
	for i := range t.groups[:in] {
		below += int64(len(t.groups[i].values))
		sum += t.groups[i].sum
	}

	at, _ = slices.BinarySearch(t.groups[in].values, v)
	for _, x := range t.groups[in].values[:at] {
		sum += x
	}

	below += int64(at)

	// Each value x below v adds v − x to the distance, and each other one x − v.
	added := product(unsigned(v), unsigned(below)).plus(uint128{lo: unsigned(t.gini.total - sum)})
	subtracted := product(unsigned(v), unsigned(t.gini.holders-below)).plus(uint128{lo: unsigned(sum)})
	return in, at, added.minus(subtracted)
}

func (t *values) insert(v int64) {
	in, at, distance := t.find(v)
	t.gini.differences = t.gini.differences.plus(distance)
	t.gini.holders++
	t.gini.total += v

	g := &t.groups[in]
	g.values = slices.Insert(g.values, at, v)
	g.sum += v
	if len(g.values) > groupMax {
		lower := groupOf(g.values[:groupMax/2])
		upper := groupOf(g.values[groupMax/2:])
		t.groups = slices.Replace(t.groups, in, in+1, lower, upper)
	}
}

// remove removes one value v and reports whether there was one.
func (t *values) remove(v int64) bool {
	in, at, distance := t.find(v)
	g := &t.groups[in]
	if at == len(g.values) || g.values[at] != v {
		return false
	}
	t.gini.differences = t.gini.differences.minus(distance) // v itself adds nothing to it
	t.gini.holders--
	t.gini.total -= v

	g.values = slices.Delete(g.values, at, at+1)
	g.sum -= v
	if len(g.values) == 0 && len(t.groups) > 1 {
		t.groups = slices.Delete(t.groups, in, in+1)
	}
	return true
}

// holdings collects the units of each holder, by resource.
type holdings [ResourceCount][]int64

func (h *holdings) add(holder *Holder) {
	for resource, units := range holder.Units {
		if units > 0 {
			h[resource] = append(h[resource], units)
		}
	}
}

// values sorts the holdings, and returns the values of each resource.
func (h *holdings) values() (all [ResourceCount]values) {
	for resource, units := range h {
		slices.Sort(units)
		all[resource] = valuesOf(units)
	}
	return all
}
