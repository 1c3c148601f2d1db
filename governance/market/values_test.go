package market

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// dumbGini computes the coefficient from its definition, in O(n²).
func dumbGini(values []int64) Gini {
	g := Gini{holders: int64(len(values))}
	for i, x := range values {
		g.total += x
		for _, y := range values[:i] {
			g.differences = g.differences.plus(uint128{lo: unsigned(max(x, y) - min(x, y))})
		}
	}
	return g
}

// checkGroups checks the groups of values and returns their number.
func checkGroups(t interface{ Fatalf(string, ...any) }, o *distribution) int {
	var all []int64
	for i, g := range o.buckets {
		if len(g.values) > bucketSizeMax || len(g.values) == 0 && i < len(o.buckets)-1 || g.sum != newBucket(g.values).sum {
			t.Fatalf("group %d of %d has %d values and the sum %d", i, len(o.buckets), len(g.values), g.sum)
		}
		all = append(all, g.values...)
	}

	if !slices.IsSorted(all) || int64(len(all)) != o.gini.holders {
		t.Fatalf("%d values for %d holders, sorted %t", len(all), o.gini.holders, slices.IsSorted(all))
	}
	return len(o.buckets)
}

// TestGiniFollowsTheDefinition changes random values and compares the coefficient with the definition.
func TestGiniFollowsTheDefinition(t *testing.T) {
	most := 0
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
		o := newDistribution(values)
		for range 300 {
			most = max(most, len(values))
			if len(values) > 0 && r.IntN(100) < removals {
				i := r.IntN(len(values))
				if !o.remove(values[i]) {
					t.Fatalf("%d is not found", values[i])
				}
				values = slices.Delete(values, i, i+1)
			} else {
				v := r.Int64N(largest + 1)
				o.insert(v)
				values = append(values, v)
			}

			if size <= 60 && o.gini != dumbGini(values) {
				t.Fatalf("of %d values: %+v, by the definition %+v", len(values), o.gini, dumbGini(values))
			}
		}

		checkGroups(t, &o)
		if o.remove(largest + 1) {
			t.Fatal("removed what is not there")
		}
		if g, err := GiniOf(values); err != nil || g != o.gini || g != dumbGini(values) {
			t.Fatalf("GiniOf: %+v, %v; the values say %+v, the definition %+v", g, err, o.gini, dumbGini(values))
		}
	})

	if most <= bucketSizeMax {
		t.Errorf("never more than %d values", most)
	}
}

// TestManyValues adds 100,000 values and removes nearly all of them.
func TestManyValues(t *testing.T) {
	const seed, n = 11, 100_000
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	o := newDistribution(nil)
	values := make([]int64, n)
	for i := range values {
		values[i] = r.Int64N(ValueMax)
		o.insert(values[i])
	}

	if groups := checkGroups(t, &o); groups > 2*n/bucketSizeMax+1 {
		t.Errorf("%d groups for %d values", groups, n)
	}

	r.Shuffle(n, func(i, j int) { values[i], values[j] = values[j], values[i] })
	for len(values) > 100 {
		if !o.remove(values[len(values)-1]) {
			t.Fatal("a value is lost")
		}
		values = values[:len(values)-1]
	}

	if groups := checkGroups(t, &o); groups > len(values) {
		t.Errorf("%d groups for %d values", groups, len(values))
	}
	if g, err := GiniOf(values); err != nil || g != o.gini {
		t.Errorf("%+v, %v; want %+v", o.gini, err, g)
	}

	for _, v := range values {
		o.remove(v)
	}

	if o.gini != (Gini{}) || checkGroups(t, &o) != 1 {
		t.Errorf("empty: %+v", o.gini)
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

			o := newDistribution(slices.Sorted(slices.Values(values)))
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
				o.remove(values[at])
				o.insert(v)
				values[at] = v
				last = o.gini
				i++
			}

			if last.Holders() != int64(n) {
				b.Fatal("holders are lost")
			}
		})
	}
}
