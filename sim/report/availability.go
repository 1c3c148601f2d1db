package report

import (
	"math"
	"slices"
	"time"
)

// A proof is served if its answers come within these times.
const (
	receiptTimeout     = 5 * time.Second
	certificateTimeout = 30 * time.Second
)

const recoveryTimeout = 5 * time.Minute

// Request is an accepted request of valid proofs. Its times count from the beginning of the workload.
type Request struct {
	Proofs                     int
	Sent, Receipt, Certificate time.Duration // Certificate is 0 if none came
}

// Availability describes how a federation served its agents in a run with faults.
type Availability struct {
	Seconds  float64 `json:"seconds"`          // of the workload
	Due      int     `json:"due"`              // valid proofs, also those that could not be sent
	Served   int     `json:"served"`           // had a receipt within 5 s
	Attested int     `json:"attested_in_time"` // had a certificate within 30 s
	// RecoverySeconds has a time for each fault from which the federation recovered. Of the other faults,
	// Untimed counts those after which there was too little work to tell.
	RecoverySeconds []float64 `json:"recovery_seconds"`
	Unrecovered     int       `json:"unrecovered"`
	Untimed         int       `json:"untimed"`
}

// Measure counts the requests of each region, and times the recovery from each given moment: it ends when every region
// has the receipt and the certificate of a request that was sent after that moment.
func (a *Availability) Measure(regions [][]Request, faults []time.Duration) {
	for _, q := range slices.Concat(regions...) {
		if q.Receipt-q.Sent <= receiptTimeout {
			a.Served += q.Proofs
		}
		if q.Certificate > 0 && q.Certificate-q.Sent <= certificateTimeout {
			a.Attested += q.Proofs
		}
	}
	const never = time.Duration(math.MaxInt64)
	for _, from := range faults {
		last := from
		for _, requests := range regions {
			first := never
			for _, q := range requests {
				if q.Sent >= from && q.Certificate > 0 {
					first = min(first, max(q.Receipt, q.Certificate))
				}
			}
			last = max(last, first)
		}

		switch {
		case last != never:
			a.RecoverySeconds = append(a.RecoverySeconds, (last - from).Seconds())
		case (from + recoveryTimeout).Seconds() > a.Seconds:
			a.Untimed++
		default:
			a.Unrecovered++
		}
	}
}

// targets judges availability and recovery. a may be nil.
func (a *Availability) targets() []Target {
	if a == nil {
		a = &Availability{}
	}
	return []Target{a.availabilityTarget(), a.recoveryTarget()}
}

// availabilityTarget gives a verdict only on a whole day: some seconds cannot show 99.9 %.
func (a *Availability) availabilityTarget() Target {
	t := Target{Name: "99.9% availability", Verdict: NotTested}
	if a.Due == 0 || a.Seconds < (24*time.Hour).Seconds() {
		return t
	}

	percent := func(n int) string { return sprintf("%v%%", math.Floor(1e5*float64(n)/float64(a.Due))/1e3) }
	t.Measured = percent(a.Served)
	t.Of = sprintf("of %d valid proofs received a receipt within %.0f s", a.Due, receiptTimeout.Seconds())
	t.Value = float64(a.Served) / float64(a.Due)
	t.Goal = 0.999
	t.GoalText = "99.9 %"
	t.Verdict = Met
	if 1000*a.Served < 999*a.Due {
		t.Verdict = Missed
	}
	t.Note = sprintf("%s were attested within %.0f s.", percent(a.Attested), certificateTimeout.Seconds())
	return t
}

// recoveryTarget gives a verdict on the outages that happened.
func (a *Availability) recoveryTarget() Target {
	t := Target{Name: "Recovery within 5 minutes", Verdict: NotTested}
	outages := len(a.RecoverySeconds) + a.Unrecovered + a.Untimed
	if outages == 0 {
		return t
	}

	t.Measured = "No"
	t.Of = "recovery"

	var longest float64
	limit := recoveryTimeout.Seconds()
	if len(a.RecoverySeconds) > 0 {
		longest = slices.Max(a.RecoverySeconds)
		t.Measured = sprintf("%.0f s", math.Ceil(longest))
		t.Of = "from the outage to new certificates"
		if outages > 1 {
			t.Of = "at most, after " + share(len(a.RecoverySeconds), outages) + " outages"
		}

		scale := 1.1 * max(longest, limit)
		t.Value = longest / scale
		t.Goal = limit / scale
		t.GoalText = "5 min"
	}

	t.Note = "The target is 300 s for every outage."
	switch {
	case longest >= limit, a.Unrecovered > 0:
		t.Verdict = Missed
	case a.Untimed == 0:
		t.Verdict = Met
	}
	return t
}
