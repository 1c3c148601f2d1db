package market

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// naiveGini computes the coefficient from its definition, in O(n²).
func naiveGini(values []int64) Gini {
	g := Gini{holders: int64(len(values))}
	for i, x := range values {
		g.total += x
		for _, y := range values[:i] {
			g.differences = g.differences.plus(uint128{lo: unsigned(max(x, y) - min(x, y))})
		}
	}
	return g
}

// checkBuckets checks the invariants of d's buckets, and returns their number.
func checkBuckets(t interface{ Fatalf(string, ...any) }, d *distribution) int {
	var all []int64
	for i, g := range d.buckets {
		if len(g.values) > bucketSizeMax || len(g.values) == 0 && i < len(d.buckets)-1 || g.sum != newBucket(g.values).sum {
			t.Fatalf("group %d of %d has %d values and the sum %d", i, len(d.buckets), len(g.values), g.sum)
		}
		all = append(all, g.values...)
	}

	if !slices.IsSorted(all) || int64(len(all)) != d.gini.holders {
		t.Fatalf("%d values for %d holders, sorted %t", len(all), d.gini.holders, slices.IsSorted(all))
	}
	return len(d.buckets)
}

// After random inserts and removals, the incremental coefficient must equal the one computed from the definition.
func TestDistribution_MatchesNaiveGini(t *testing.T) {
	sizeReached := 0
	rapid.Check(t, func(t *rapid.T) {
		// A small range gives many equal values.
		largest := rapid.SampledFrom([]int64{3, 1000, ValueMax}).Draw(t, "largest")
		size := rapid.SampledFrom([]int{0, 1, 2, 10, 60, 400, bucketSizeMax + 1}).Draw(t, "size")
		removals := rapid.SampledFrom([]int{20, 50, 90}).Draw(t, "removals in 100")
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		var values []int64
		for range size {
			values = append(values, r.Int64N(largest+1))
		}

		slices.Sort(values)
		d := newDistribution(values)
		for range 300 {
			sizeReached = max(sizeReached, len(values))
			if len(values) > 0 && r.IntN(100) < removals {
				i := r.IntN(len(values))
				if !d.remove(values[i]) {
					t.Fatalf("%d is not found", values[i])
				}
				values = slices.Delete(values, i, i+1)
			} else {
				v := r.Int64N(largest + 1)
				d.insert(v)
				values = append(values, v)
			}

			if size <= 60 && d.gini != naiveGini(values) {
				t.Fatalf("of %d values: %+v, by the definition %+v", len(values), d.gini, naiveGini(values))
			}
		}

		checkBuckets(t, &d)
		if d.remove(largest + 1) {
			t.Fatal("removed what is not there")
		}
		if g, err := GiniOf(values); err != nil || g != d.gini || g != naiveGini(values) {
			t.Fatalf("GiniOf: %+v, %v; the values say %+v, the definition %+v", g, err, d.gini, naiveGini(values))
		}
	})

	if sizeReached <= bucketSizeMax {
		t.Errorf("never more than %d values", sizeReached)
	}
}

// The number of buckets must stay proportional while 100,000 values are inserted and then removed.
func TestDistribution_SplitsAndRemovesBuckets(t *testing.T) {
	const seed, n = 11, 100_000
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	d := newDistribution(nil)
	values := make([]int64, n)
	for i := range values {
		values[i] = r.Int64N(ValueMax)
		d.insert(values[i])
	}

	if groups := checkBuckets(t, &d); groups > 2*n/bucketSizeMax+1 {
		t.Errorf("%d groups for %d values", groups, n)
	}

	r.Shuffle(n, func(i, j int) { values[i], values[j] = values[j], values[i] })
	for len(values) > 100 {
		if !d.remove(values[len(values)-1]) {
			t.Fatal("a value is lost")
		}
		values = values[:len(values)-1]
	}

	if groups := checkBuckets(t, &d); groups > len(values) {
		t.Errorf("%d groups for %d values", groups, len(values))
	}
	if g, err := GiniOf(values); err != nil || g != d.gini {
		t.Errorf("%+v, %v; want %+v", d.gini, err, g)
	}

	for _, v := range values {
		d.remove(v)
	}

	if d.gini != (Gini{}) || checkBuckets(t, &d) != 1 {
		t.Errorf("empty: %+v", d.gini)
	}
}

// BenchmarkGini changes the value of one of n holders. The target is at most 1 µs for 100,000 holders.
func BenchmarkGini(b *testing.B) {
	for _, n := range []int{1_000, 10_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			r := rand.New(rand.NewPCG(1, uint64(n)))
			values := make([]int64, n)
			for i := range values {
				values[i] = Credit + r.Int64N(ValueMax-Credit)
			}

			d := newDistribution(slices.Sorted(slices.Values(values)))
			next := make([]int64, 1<<16)
			for i := range next {
				next[i] = Credit + r.Int64N(ValueMax-Credit)
			}

			which := make([]int, 1<<16)
			for i := range which {
				which[i] = r.IntN(n)
			}

			b.ReportAllocs()
			var last Gini
			i := 0
			for b.Loop() {
				at := which[i&(1<<16-1)]
				v := next[i*7&(1<<16-1)]
				d.remove(values[at])
				d.insert(v)
				values[at] = v
				last = d.gini
				i++
			}

			if last.Holders() != int64(n) {
				b.Fatal("holders are lost")
			}
		})
	}
}
