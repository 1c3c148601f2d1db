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
	largest := rapid.SampledFrom([]int64{Credit + 3, 20 * Credit, ValueMax}).Draw(t, "largest")
	n := rapid.IntRange(1, most).Draw(t, "holders")
	r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	values := make([]int64, n)
	for i := range values {
		values[i] = Credit + r.Int64N(largest-Credit+1)
		if r.IntN(4) == 0 {
			values[i] = Credit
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

// TestCapIsTheLargest checks that the cap keeps the limit, and that a cap higher by one micro-credit does not.
func TestCapIsTheLargest(t *testing.T) {
	needed := 0
	rapid.Check(t, func(t *rapid.T) {
		values := drawValues(t, 60)
		s := spreadOf(values)
		for range 5 {
			height := rapid.Int64Range(0, values[len(values)-1]+5).Draw(t, "height")
			if got := s.capped(height); got != dumbGini(cut(values, height)) {
				t.Fatalf("cut at %d: %+v, by the definition %+v", height, got, dumbGini(cut(values, height)))
			}
		}

		height, cutting := s.cap()
		if dumbGini(cut(values, height)).Exceeds(GiniLimitPercent) {
			t.Fatalf("at the cap %d the Gini is %v", height, dumbGini(cut(values, height)).Float64())
		}
		if cutting != dumbGini(values).Exceeds(GiniLimitPercent) {
			t.Fatalf("cutting is %v for a Gini of %v", cutting, dumbGini(values).Float64())
		}
		if !cutting {
			return
		}

		needed++
		if !dumbGini(cut(values, height+1)).Exceeds(GiniLimitPercent) {
			t.Fatalf("a cap of %d would do, and it is %d", height+1, height)
		}
	})

	if needed == 0 {
		t.Error("no market needed a cap")
	}
}

// TestFloorIsTheLeast compares the floor with its definition, and checks that raising values never raises the
// coefficient.
func TestFloorIsTheLeast(t *testing.T) {
	needed := 0
	rapid.Check(t, func(t *rapid.T) {
		values := drawValues(t, 60)
		s := spreadOf(values)
		enough := func(height int64) bool {
			lifted := make([]int64, len(values))
			for i, v := range values {
				lifted[i] = max(v, height)
			}
			if dumbGini(lifted).Compare(dumbGini(values)) > 0 {
				t.Fatalf("lifting to %d raises the Gini", height)
			}
			return !dumbGini(lifted).belowFloor(height)
		}

		height := s.floor()
		if !enough(height) || height > 0 && enough(height-1) {
			t.Fatalf("the floor %d is not the least that does", height)
		}
		if height > values[0] {
			needed++
		}
	})

	if needed == 0 {
		t.Error("no holder was below a floor")
	}
}

func TestRedeclare(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, LicensesMax).Draw(t, "licenses")
		licenses := make([]License, n)
		var was, value int64
		for i := range licenses {
			licenses[i].Price = Credit + rapid.SampledFrom([]int64{0, 1, 7, Credit, ValueMax / LicensesMax / 2}).Draw(t, "price")
			value += licenses[i].Price
		}

		total := rapid.Int64Range(int64(n)*Credit, value).Draw(t, "total")
		before := slices.Clone(licenses)
		redeclare(licenses, total)
		for i := range licenses {
			was += licenses[i].Price
			if licenses[i].Price < Credit || licenses[i].Price > before[i].Price {
				t.Fatalf("license %d goes from %d to %d", i, before[i].Price, licenses[i].Price)
			}
		}

		if was != total {
			t.Fatalf("prices sum to %d, want %d", was, total)
		}
	})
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
		if got := tax(c.price, c.millis); got != c.tax {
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

// TestHoldersMax fills only the values in memory instead of 2^17 records, because the gate reads nothing else.
func TestHoldersMax(t *testing.T) {
	rules := Rules{Supply: 1000 * Credit}
	rules.Capacity[CPU] = CapacityMax
	m, err := Bootstrap(NewInMemory(), rules, 0)
	if err != nil {
		t.Fatal(err)
	}

	values := make([]int64, HoldersMax-1)
	for i := range values {
		values[i] = ValueMax
	}

	m.values = valuesOf(values)
	if _, err := m.Apply(0, Actor{Owner: "last", Ihsan: 1}, Issue{CPU, 1, ValueMax}); err != nil {
		t.Fatalf("holder %d: %v", HoldersMax, err)
	}
	if g := m.Gini(); g.Float64() != 0 || g.Total() != HoldersMax*ValueMax {
		t.Errorf("the Gini of a full market of equals is %v, its value %d", g.Float64(), g.Total())
	}

	before := m.Gini()
	_, err = m.Apply(0, Actor{Owner: "one more", Ihsan: 1}, Issue{CPU, 1, ValueMax})
	if refusal, ok := err.(*RefusedError); !ok || refusal.Reason != ReasonHoldersMax { //nolint:errorlint // the documentation promises this type
		t.Errorf("holder %d: %v", HoldersMax+1, err)
	}
	if m.Gini() != before {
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
		_, err := m.Apply(0, Actor{Owner: "one", Ihsan: 1}, Issue{CPU, 1, Credit})
		var refusal *RefusedError
		errors.As(err, &refusal)
		if want == "" && err != nil || want != "" && (refusal == nil || refusal.Reason != want) {
			t.Errorf("license %d: %v", LicensesTotalMax+i, err)
		}
	}

	if _, err := m.Apply(0, Actor{Owner: "one", Ihsan: 1}, Release{0}); err != nil || m.head.Licenses != LicensesTotalMax-1 {
		t.Errorf("%d licenses after one was released: %v", m.head.Licenses, err)
	}
}
