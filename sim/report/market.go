package report

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/bizra/bizra/governance/market"
)

const giniLimit = market.GiniLimitPercent / 100.0

// Epoch describes the GPUs of a region's market after an hourly settlement.
type Epoch struct {
	Region  string `json:"region"`
	Number  int64  `json:"number"`
	Holders int    `json:"holders"`

	Licensed     float64 `json:"licensed"`      // share of the capacity, from 0 to 1
	Gini         float64 `json:"gini"`          // standard coefficient of the holders' units
	LargestShare float64 `json:"largest_share"` // of the licensed units, from 0 to 1
}

// Gini returns the highest standard Gini coefficient after any epoch, or nil if no epoch has ended.
func (r *Report) Gini() *float64 {
	if len(r.Epochs) == 0 {
		return nil
	}
	return new(r.worstEpoch().Gini)
}

// worstEpoch returns the epoch with the highest Gini coefficient. There must be one.
func (r *Report) worstEpoch() Epoch {
	return slices.MaxFunc(r.Epochs, func(a, b Epoch) int { return cmp.Compare(a.Gini, b.Gini) })
}

// Market says in two sentences what happened in the markets.
func (r *Report) Market() string {
	trades := sprintf("Accepted %s and declined %d.", formatCount(r.Proofs.Trades, "trade"), r.Proofs.Declined)
	switch {
	case len(r.Epochs) > 0:
	case !r.OK(), r.Count(StatusBroken) > 0:
		return trades + " The run ended before its audit, so Gini has no verdict."
	default:
		return trades + " No epoch ended, so Gini has no verdict; use --scenario market."
	}

	var largest float64
	for _, epoch := range r.Epochs {
		largest = max(largest, epoch.LargestShare)
	}
	return sprintf("%s After each epoch, the Gini coefficient was at most %.3f, and no owner held more than %.0f%% "+
		"of the licensed GPUs.", trades, *r.Gini(), math.Ceil(100*largest))
}

// countScarce returns the number of epochs that ended with less than a tenth of the GPUs free.
func (r *Report) countScarce() (scarce int) {
	for _, epoch := range r.Epochs {
		if epoch.Licensed > 0.9 {
			scarce++
		}
	}
	return scarce
}

func (r *Report) giniTarget() Target {
	const name = "Gini at most 0.35"
	if len(r.Epochs) == 0 {
		return Target{Name: name, Verdict: NotTested}
	}

	worst := r.worstEpoch()
	scale := max(0.5, worst.Gini)
	t := Target{
		Name:     name,
		Verdict:  Met,
		Measured: sprintf("%.3f", worst.Gini),
		Of:       "after the most unequal of " + formatCount(len(r.Epochs), "regional epoch"),
		Value:    worst.Gini / scale,
		Goal:     giniLimit / scale,
		GoalText: "at most 0.35",
		Note:     sprintf("The market was over 90%% full in %s.", formatShare(r.countScarce(), len(r.Epochs))),
	}

	switch {
	case r.invariantStatus("Gini") == StatusBroken:
		t.Verdict = Missed
		t.Note = "A node reported a coefficient that differs from that of the holdings."
	case worst.Gini > giniLimit:
		t.Verdict = Missed
		t.Note = "Some holders had less than the floor, 65% of an equal share."
	case r.countScarce() == 0:
		t.Verdict = NotTested // nobody had to compete
	}
	return t
}

// drawMarket plots the highest values among the regions after each epoch.
func (d *reportPage) drawMarket() {
	if len(d.Epochs) == 0 {
		return
	}

	highest := map[int64]Epoch{}
	for _, epoch := range d.Epochs {
		epoch.Gini = max(epoch.Gini, highest[epoch.Number].Gini)
		epoch.LargestShare = max(epoch.LargestShare, highest[epoch.Number].LargestShare)
		highest[epoch.Number] = epoch
	}

	p := &plot{Title: "Inequality after each epoch, in the most unequal region", Text: d.Market(), Unit: " epochs"}
	numbers := slices.Sorted(maps.Keys(highest))
	addLine(p, "Target of 0.35", "dash wait", []int64{0, slices.Max(numbers)}, func(number int64) (float64, float64) {
		return float64(number), giniLimit
	})
	addLine(p, "Gini coefficient", "", numbers, func(number int64) (float64, float64) {
		return float64(number), highest[number].Gini
	})
	addLine(p, "Largest owner's share", "good", numbers, func(number int64) (float64, float64) {
		return float64(number), highest[number].LargestShare
	})
	d.Plots["market"] = p
}
