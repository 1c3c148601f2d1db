package ntu

import (
	"github.com/bizra/bizra/internal/exact"
)

// entropyTerms is a table whose element [n][c] is the entropy contributed by a bin that holds c of n observations:
// −p·log(p)/log(3) for p = (c/n + 1e-10/3)/(1 + 1e-10).
//
//nolint:gochecknoglobals // constant
var entropyTerms = func() [ringSize][ringSize]float64 {
	var table [ringSize][ringSize]float64
	for n := 1; n <= WindowMax; n++ {
		for c := range n + 1 {
			p := (float64(c)/float64(n) + 1e-10/3) / (1 + 1e-10)
			table[n][c] = -exact.Mul(p, exact.Log(p)) / exact.Log(3) //nolint:gosec // c <= n <= WindowMax < ringSize
		}
	}
	return table
}()

// entropyBin returns the third of [0, 1] that v lies in: 0, 1 or 2.
func entropyBin(v float64) uint8 {
	var b uint8
	if v >= 1.0/3 {
		b = 1
	}
	if v >= 2.0/3 {
		b = 2
	}
	return b
}
