package report

import "math"

// Fit is a least-squares line.
type Fit struct {
	Intercept, Slope float64
	Band             float64 // half-width of the slope's 95% confidence band; 0 with fewer than three points
}

// FitLine computes an ordinary least-squares line. The confidence band uses Student's t-distribution with n−2 degrees
// of freedom.
func FitLine(xs, ys []float64) (f Fit) {
	points := float64(len(xs))
	if points < 2 {
		return f
	}

	var meanX, meanY, spreadX float64
	for i := range xs {
		meanX += xs[i] / points
		meanY += ys[i] / points
	}

	var xy float64
	for i := range xs {
		spreadX += (xs[i] - meanX) * (xs[i] - meanX)
		xy += (xs[i] - meanX) * (ys[i] - meanY)
	}

	if spreadX == 0 {
		return f
	}

	f.Slope = xy / spreadX
	f.Intercept = meanY - f.Slope*meanX
	if points < 3 {
		return f
	}

	var squares float64
	for i := range xs {
		d := ys[i] - f.Intercept - f.Slope*xs[i]
		squares += d * d
	}

	f.Band = student95(len(xs)-2) * math.Sqrt(squares/(points-2)/spreadX)
	return f
}

// student95 returns the two-sided 95% quantile of Student's t-distribution.
func student95(degrees int) float64 {
	quantiles := []float64{12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228}
	if degrees <= len(quantiles) {
		return quantiles[degrees-1]
	}
	return 1.96 + 2.5/float64(degrees) // accurate to 1% here
}
