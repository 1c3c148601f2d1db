package report

import (
	"math"
	"testing"
)

// TestFitLine checks the slope and the confidence band. The values of the second case are written out, not taken from the code.
func TestFitLine(t *testing.T) {
	t.Parallel()
	near := func(a, b float64) bool { return math.Abs(a-b) < 1e-3 }
	if f := FitLine([]float64{1, 2, 3, 4}, []float64{3, 5, 7, 9}); !near(f.Slope, 2) || !near(f.Intercept, 1) || !near(f.Band, 0) {
		t.Errorf("FitLine of exact points = %+v, want slope 2, intercept 1 and no band", f)
	}

	// Slope 0.6, residuals 0.2, −0.4, 0.2… : sum of squares 0.8 over 3 degrees, t 3.182, over √10.
	f := FitLine([]float64{1, 2, 3, 4, 5}, []float64{1, 2, 2, 4, 3})
	if !near(f.Slope, 0.6) || !near(f.Intercept, 0.6) || !near(f.Band, 3.182*math.Sqrt(1.6/3)/math.Sqrt(10)) {
		t.Errorf("FitLine of scattered points = %+v, want slope 0.6, intercept 0.6 and band 0.735", f)
	}

	for _, x := range [][]float64{nil, {1}, {2, 2}} {
		if f := FitLine(x, x); f.Slope != 0 || f.Band != 0 {
			t.Errorf("of %v: %+v", x, f)
		}
	}
}
