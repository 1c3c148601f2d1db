package market

import (
	"cmp"
	"math/big"
	"math/bits"
)

// uint128 is an unsigned 128-bit integer. The terms of a Gini coefficient can exceed 64 bits.
type uint128 struct{ hi, lo uint64 }

func mul64(a, b uint64) uint128 {
	hi, lo := bits.Mul64(a, b)
	return uint128{hi, lo}
}

func (a uint128) plus(b uint128) uint128 {
	lo, carry := bits.Add64(a.lo, b.lo, 0)
	hi, _ := bits.Add64(a.hi, b.hi, carry)
	return uint128{hi, lo}
}

func (a uint128) minus(b uint128) uint128 {
	lo, borrow := bits.Sub64(a.lo, b.lo, 0)
	hi, _ := bits.Sub64(a.hi, b.hi, borrow)
	return uint128{hi, lo}
}

// times returns a × b, which must fit in 128 bits.
func (a uint128) times(b uint64) uint128 {
	p := mul64(a.lo, b)
	p.hi += a.hi * b
	return p
}

func (a uint128) compare(b uint128) int {
	if a.hi != b.hi {
		return cmp.Compare(a.hi, b.hi)
	}
	return cmp.Compare(a.lo, b.lo)
}

func (a uint128) bigInt() *big.Int {
	high := new(big.Int).SetUint64(a.hi)
	return high.Lsh(high, 64).Add(high, new(big.Int).SetUint64(a.lo))
}

// compareRatios compares a/b with c/d exactly, by cross-multiplying. b and d must not be 0.
func compareRatios(a, b, c, d uint128) int {
	left := new(big.Int).Mul(a.bigInt(), d.bigInt())
	right := new(big.Int).Mul(c.bigInt(), b.bigInt())
	return left.Cmp(right)
}

// toFloat64 returns an approximation of a.
func (a uint128) toFloat64() float64 {
	return float64(float64(a.hi)*0x1p64) + float64(a.lo)
}
