package ntu

// Priors of observations below 0.33, below 0.67, and higher: the first components of (0.1, 0.2, 0.7), (0.4, 0.4, 0.2)
// and (0.8, 0.1, 0.1), scaled to length 1.
const (
	priorLow    = 0.13608276348795437 // 0.1/√0.54
	priorMedium = 0.6666666666666666  // 0.4/√0.36
	priorHigh   = 0.9847319278346618  // 0.8/√0.66
)

// prior maps an observation v in [0, 1] to one of three fixed levels. It is the term by which the latest observation
// enters a unit's smoothed score, its belief; see the package documentation.
func prior(v float64) float64 {
	switch {
	case v < 0.33:
		return priorLow
	case v < 0.67:
		return priorMedium
	default:
		return priorHigh
	}
}
