package ntu

import (
	"math"
	"testing"
)

func TestExpNeg(t *testing.T) {
	const steps = 100_000
	for i := range steps + 1 {
		x := float64(i) / steps
		if got, want := expNeg(x), math.Exp(-x); math.Abs(got-want) > 1e-15*want || got > 1 {
			t.Fatalf("decay(%v) = %v, want %v", x, got, want)
		}
	}
	if expNeg(0) != 1 {
		t.Errorf("decay(0) = %v, want exactly 1", expNeg(0))
	}
}
