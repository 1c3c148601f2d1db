package ntu

import (
	"sync"

	"github.com/bizra/bizra/internal/exact"
)

const decaySteps = 32

// decayTable returns a table. Its element i is exp(−i/32).
//
//nolint:gochecknoglobals // created once, then constant
var decayTable = sync.OnceValue(func() *[decaySteps + 1]float64 {
	var table [decaySteps + 1]float64
	for i := range table {
		table[i] = exact.Exp(-float64(i) / decaySteps)
	}
	return &table
})

// expNeg returns exp(−x) for x in [0, 1], with a relative error below 10⁻¹⁵. [exact.Exp] took half of the time of an
// observation. Here a table gives the first five bits, and Taylor's series the rest, in pairs that a processor computes
// at the same time (Estrin's scheme).
func expNeg(x float64) float64 {
	i := int(exact.Mul(x, decaySteps)) //detlint:allow x is in [0, 1]
	r := exact.Mul(float64(i), 1.0/decaySteps) - x
	r2 := exact.Mul(r, r)
	low := (1 + r) + exact.Mul(r2, 1.0/2+exact.Mul(r, 1.0/6))
	high := (1.0/24 + exact.Mul(r, 1.0/120)) + exact.Mul(r2, 1.0/720+exact.Mul(r, 1.0/5040))
	return exact.Mul(decayTable()[i], low+exact.Mul(exact.Mul(r2, r2), high))
}
