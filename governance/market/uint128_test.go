package market

import (
	"math/big"
	"testing"

	"pgregory.net/rapid"
)

func TestUint128(t *testing.T) {
	toBig := func(u uint128) *big.Int {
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
			"plus":  {toBig(a.plus(b)), wrap(new(big.Int).Add(toBig(a), toBig(b)))},
			"minus": {toBig(a.minus(b)), wrap(new(big.Int).Sub(toBig(a), toBig(b)))},
			"times": {toBig(a.times(b.lo)), wrap(new(big.Int).Mul(toBig(a), new(big.Int).SetUint64(b.lo)))},
		} {
			if pair[0].Cmp(pair[1]) != 0 {
				t.Fatalf("%s: %v, want %v", name, pair[0], pair[1])
			}
		}

		if got, want := a.compare(b), toBig(a).Cmp(toBig(b)); got != want {
			t.Fatalf("compare: %d, want %d", got, want)
		}

		left, right := new(big.Int).Mul(toBig(a), toBig(d)), new(big.Int).Mul(toBig(c), toBig(b))
		if got, want := compareRatios(a, b, c, d), left.Cmp(right); got != want {
			t.Fatalf("compareRatios: %d, want %d", got, want)
		}
	})
}
