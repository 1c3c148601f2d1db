package exact_test

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"math/big"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/internal/exact"
)

// goldenBits is the SHA-256 of 20,000 results. It must be the same on every processor.
const goldenBits = "744ff028ca4b2af6abdea235f9c9e9c8b427fb82336bb63c2c7ca635ca409a2c"

// ulps returns the distance between two finite floats with the same sign, in units in the last place.
func ulps(a, b float64) uint64 {
	x, y := math.Float64bits(a), math.Float64bits(b)
	return max(x, y) - min(x, y)
}

// The results may differ by less than two units, because each side may be off by almost one. On amd64, exp of package
// math nearly is (2.447540283203125). TestExpAndLog_MatchSeries limits the error of this package to one unit.
//
// The ranges of the next two tests omit arguments for which package math is wrong on amd64: Exp(709.7) is +Inf there,
// and Log(5e-324) is −709.
func TestExp_MatchesPackageMath(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x := rapid.Float64Range(-708, 709).Draw(t, "x")
		got, want := exact.Exp(x), math.Exp(x)
		if ulps(got, want) > 2 {
			t.Fatalf("Exp(%v) = %v, package math says %v", x, got, want)
		}
	})
}

func TestLog_MatchesPackageMath(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x := rapid.Float64Range(0x1p-1022, math.MaxFloat64).Draw(t, "x")
		got, want := exact.Log(x), math.Log(x)
		if got != want && ulps(got, want) > 1 {
			t.Fatalf("Log(%v) = %v, package math says %v", x, got, want)
		}
	})
}

// bigExp computes e^x from its series with 300 bits, for |x| ≤ 1.
func bigExp(x float64) *big.Float {
	float := func(v float64) *big.Float { return new(big.Float).SetPrec(300).SetFloat64(v) }
	sum, term := float(1), float(1)
	for i := range 80 {
		term.Mul(term, float(x))
		term.Quo(term, float(float64(i+1)))
		sum.Add(sum, term)
	}
	return sum
}

// relativeError returns |got/want − 1| in units of 2⁻⁵². Such a unit is at least half a unit in the last place.
func relativeError(got float64, want *big.Float) float64 {
	ratio := new(big.Float).SetPrec(300).SetFloat64(got)
	ratio.Quo(ratio, want)
	ratio.Sub(ratio, big.NewFloat(1))
	r, _ := ratio.Float64()
	return math.Abs(r) * (1 << 52)
}

// Compare with exact series instead of another implementation.
func TestExpAndLog_MatchSeries(t *testing.T) {
	worst := 0.0
	for i := range 2001 {
		x := float64(i-1000) / 1000
		want := bigExp(x)
		worst = max(worst, relativeError(exact.Exp(x), want))
		if i == 1000 {
			continue
		}

		// The difference between Log(y) and x has two parts: the rounding of y = e^x, and the error of Log.
		y, _ := want.Float64()
		if off := math.Abs(exact.Log(y)-x) * (1 << 52); off > 1.5 {
			t.Errorf("Log(%v) is off %v by %.2f units of 2⁻⁵²", y, x, off)
		}
	}

	if worst > 1 {
		t.Errorf("Exp is off by %.2f units of 2⁻⁵²", worst)
	}
}

func TestEdgeCases(t *testing.T) {
	inf := math.Inf(1)
	for _, c := range []struct {
		name      string
		got, want float64
	}{
		{"Exp(0)", exact.Exp(0), 1},
		{"Exp(tiny)", exact.Exp(1e-300), 1},
		{"Exp(+Inf)", exact.Exp(inf), inf},
		{"Exp(-Inf)", exact.Exp(-inf), 0},
		{"Exp(710)", exact.Exp(710), inf},
		{"Exp(-746)", exact.Exp(-746), 0},
		{"Exp(-745)", exact.Exp(-745), 5e-324},
		{"Exp(709.7)", exact.Exp(709.7), 1.6549840276802644e+308},
		{"Log(1)", exact.Log(1), 0},
		{"Log(0)", exact.Log(0), -inf},
		{"Log(+Inf)", exact.Log(inf), inf},
		{"Log(smallest)", exact.Log(5e-324), -744.4400719213812},
		{"Clamp01(NaN)", exact.Clamp01(math.NaN()), 0},
		{"Clamp01(2)", exact.Clamp01(2), 1},
		{"Clamp01(-1)", exact.Clamp01(-1), 0},
		{"Clamp01(0.5)", exact.Clamp01(0.5), 0.5},
	} {
		if c.got != c.want {
			t.Errorf("%s = %v, want %v", c.name, c.got, c.want)
		}
	}

	for name, got := range map[string]float64{
		"Exp(NaN)": exact.Exp(math.NaN()),
		"Log(NaN)": exact.Log(math.NaN()),
		"Log(-1)":  exact.Log(-1),
	} {
		if !math.IsNaN(got) {
			t.Errorf("%s = %v, want NaN", name, got)
		}
	}

	if math.Signbit(exact.Clamp01(math.Copysign(0, -1))) {
		t.Error("Clamp01(-0) is -0")
	}
}

// TestGolden pins the bits of the results. Its arguments come from a generator defined here.
func TestGolden(t *testing.T) {
	h := sha256.New()
	seed := uint64(1)
	write := func(v float64) {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], math.Float64bits(v))
		h.Write(b[:])
	}

	for range 10000 {
		seed = seed*6364136223846793005 + 1442695040888963407
		unit := float64(seed>>11) / (1 << 53)
		write(exact.Exp((unit - 0.5) * 1400))
		write(exact.Log(unit * 20))
	}

	if got := hex.EncodeToString(h.Sum(nil)); got != goldenBits {
		t.Errorf("results have hash %s, want %s", got, goldenBits)
	}
}

func ExampleExp() {
	fmt.Printf("%x\n", exact.Exp(-0.25))
	// Output: 0x1.8ebef9eac820bp-01
}

func ExampleLog() {
	fmt.Printf("%x\n", exact.Log(3))
	// Output: 0x1.193ea7aad030ap+00
}

func BenchmarkExp(b *testing.B) {
	x := -0.3
	for b.Loop() {
		x = exact.Exp(-x)
	}
}

func BenchmarkLog(b *testing.B) {
	x := 0.3
	for b.Loop() {
		x = exact.Log(x + 2)
	}
}
