package market

import (
	"errors"
	"math/big"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func drawValues(t *rapid.T, most int) []int64 {
	largest := rapid.SampledFrom([]int64{1, 4, 200, LicensesMax * QuantityMax}).Draw(t, "largest")
	n := rapid.IntRange(1, most).Draw(t, "holders")
	r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	values := make([]int64, n)
	for i := range values {
		values[i] = 1 + r.Int64N(largest)
		if r.IntN(4) == 0 {
			values[i] = 1
		}
	}

	slices.Sort(values)
	return values
}

func cut(values []int64, height int64) []int64 {
	cut := make([]int64, len(values))
	for i, v := range values {
		cut[i] = min(v, height)
	}
	return cut
}

// TestCapIsTheLargest checks that the cap keeps the limit, and that a cap higher by one unit does not.
func TestCapIsTheLargest(t *testing.T) {
	needed := 0
	rapid.Check(t, func(t *rapid.T) {
		values := drawValues(t, 60)
		s := newCapCurve(values)
		for range 5 {
			height := rapid.Int64Range(0, values[len(values)-1]+5).Draw(t, "height")
			if got := s.giniAtCap(height); got != dumbGini(cut(values, height)) {
				t.Fatalf("cut at %d: %+v, by the definition %+v", height, got, dumbGini(cut(values, height)))
			}
		}

		capacity := rapid.Int64Range(0, 2*dumbGini(values).total).Draw(t, "capacity")
		height := s.highestCap(capacity)
		scarce := float64(dumbGini(values).total) > 0.9*float64(capacity)
		exceeds := func(height int64) bool {
			g := dumbGini(cut(values, height))
			return g.OfCapacity(capacity).Exceeds(GiniLimitPercent) || scarce && g.Exceeds(GiniLimitPercent)
		}
		if height < 1 || exceeds(height) {
			t.Fatalf("the cap %d exceeds a limit", height)
		}
		if height == values[len(values)-1] {
			return
		}

		needed++
		if !exceeds(height + 1) {
			t.Fatalf("a cap of %d would do, and it is %d", height+1, height)
		}
	})

	if needed == 0 {
		t.Error("no market needed a cap")
	}
}

func TestTax(t *testing.T) {
	for _, c := range []struct{ price, millis, tax int64 }{
		{100 * Credit, EpochMillis, 5 * Credit},
		{100 * Credit, EpochMillis / 2, 5 * Credit / 2},
		{Credit, 1, 1}, // rounded up: 0.0139
		{Credit, 72, 1},
		{Credit, 73, 2},
		{Credit, 0, 0},
		{Credit, -5, 0},
		{0, EpochMillis, 0},
		{ValueMax, LapseMillis, 5277655813325}, // 2^42 · 24 · 5 / 100, rounded up
	} {
		if got := taxDue(c.price, c.millis); got != c.tax {
			t.Errorf("tax of %d for %d ms is %d, want %d", c.price, c.millis, got, c.tax)
		}
	}
}

func TestUint128(t *testing.T) {
	whole := func(u uint128) *big.Int {
		n := new(big.Int).SetUint64(u.hi)
		return n.Lsh(n, 64).Add(n, new(big.Int).SetUint64(u.lo))
	}
	draw := func(t *rapid.T, name string) uint128 {
		edge := rapid.SampledFrom([]uint64{0, 1, 1<<32 - 1, 1 << 63, 1<<64 - 1})
		word := rapid.OneOf(rapid.Uint64(), edge)
		return uint128{word.Draw(t, name+" high"), word.Draw(t, name+" low")}
	}

	modulus := new(big.Int).Lsh(big.NewInt(1), 128)
	rapid.Check(t, func(t *rapid.T) {
		a := draw(t, "a")
		b := draw(t, "b")
		c := draw(t, "c")
		d := draw(t, "d")
		wrap := func(n *big.Int) *big.Int { return n.Mod(n, modulus) }
		for name, pair := range map[string][2]*big.Int{
			"plus":  {whole(a.plus(b)), wrap(new(big.Int).Add(whole(a), whole(b)))},
			"minus": {whole(a.minus(b)), wrap(new(big.Int).Sub(whole(a), whole(b)))},
			"times": {whole(a.times(b.lo)), wrap(new(big.Int).Mul(whole(a), new(big.Int).SetUint64(b.lo)))},
		} {
			if pair[0].Cmp(pair[1]) != 0 {
				t.Fatalf("%s: %v, want %v", name, pair[0], pair[1])
			}
		}

		if got, want := a.compare(b), whole(a).Cmp(whole(b)); got != want {
			t.Fatalf("compare: %d, want %d", got, want)
		}

		left, right := new(big.Int).Mul(whole(a), whole(d)), new(big.Int).Mul(whole(c), whole(b))
		if got, want := compareRatios(a, b, c, d), left.Cmp(right); got != want {
			t.Fatalf("compareRatios: %d, want %d", got, want)
		}
	})
}

// TestHoldersMax sets only the count in the head instead of writing 2^17 records, because the gate reads nothing else.
func TestHoldersMax(t *testing.T) {
	rules := Rules{Supply: 1000 * Credit}
	rules.Capacity[CPU] = CapacityMax
	m, err := Bootstrap(NewInMemory(), rules, 0)
	if err != nil {
		t.Fatal(err)
	}

	m.head.Holders = HoldersMax - 1
	if _, err := m.Apply(0, Actor{Owner: "last"}, Issue{CPU, 1, ValueMax}); err != nil {
		t.Fatalf("holder %d: %v", HoldersMax, err)
	}

	before := m.Inequality(CPU)
	_, err = m.Apply(0, Actor{Owner: "one more"}, Issue{CPU, 1, ValueMax})
	if refusal, ok := err.(*RefusedError); !ok || refusal.Reason != ReasonHoldersMax { //nolint:errorlint // the documentation promises this type
		t.Errorf("holder %d: %v", HoldersMax+1, err)
	}
	if m.Inequality(CPU) != before {
		t.Error("a refused step moved the Gini")
	}
}

func TestLicensesTotalMax(t *testing.T) {
	rules := Rules{Supply: 1000 * Credit}
	rules.Capacity[CPU] = CapacityMax
	m, err := Bootstrap(NewInMemory(), rules, 0)
	if err != nil {
		t.Fatal(err)
	}

	m.head.Licenses = LicensesTotalMax - 1
	for i, want := range []Reason{"", ReasonLicensesTotalMax} {
		_, err := m.Apply(0, Actor{Owner: "one"}, Issue{CPU, 1, Credit})
		var refusal *RefusedError
		errors.As(err, &refusal)
		if want == "" && err != nil || want != "" && (refusal == nil || refusal.Reason != want) {
			t.Errorf("license %d: %v", LicensesTotalMax+i, err)
		}
	}

	if _, err := m.Apply(0, Actor{Owner: "one"}, Release{0}); err != nil || m.head.Licenses != LicensesTotalMax-1 {
		t.Errorf("%d licenses after one was released: %v", m.head.Licenses, err)
	}
}
