package ntu

import (
	"math"
	"testing"
)

func TestPrior(t *testing.T) {
	for _, c := range []struct{ v, want float64 }{
		{0, 0.1 / math.Sqrt(0.54)},
		{0.32999, 0.1 / math.Sqrt(0.54)},
		{0.33, 0.4 / math.Sqrt(0.36)},
		{0.66999, 0.4 / math.Sqrt(0.36)},
		{0.67, 0.8 / math.Sqrt(0.66)},
		{1, 0.8 / math.Sqrt(0.66)},
	} {
		if got := prior(c.v); math.Abs(got-c.want) > 1e-15 {
			t.Errorf("prior(%v) = %v, want %v", c.v, got, c.want)
		}
	}
}
