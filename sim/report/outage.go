package report

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"time"
)

const recoveryTimeout = 5 * time.Minute

// Outage is the longest time from a region's first proof that was not acknowledged and attested in time until a later
// one was.
type Outage struct {
	Region    string  `json:"region"`
	At        float64 `json:"at_seconds"` // virtual, since the workload began
	Seconds   float64 `json:"seconds"`
	Recovered bool    `json:"recovered"` // otherwise, it ends with the run

	// EndedByLie is set if the region turned Byzantine before it had recovered. The outage ends there.
	EndedByLie bool `json:"ended_by_lie,omitempty"`

	// DegradedSeconds is the region's longest period in which most proofs were late. It can span several outages.
	DegradedSeconds float64 `json:"degraded_seconds"`
}

// FindOutage returns the outage of a region, or false if no proof was late. The requests are in the order in which
// they were sent, and end is when the region was last observed. An outage that has no end counts as the longest.
func FindOutage(requests []Request, end time.Duration) (longest Outage, found bool) {
	var late *Request // the first of the current outage
	for i, q := range requests {
		switch {
		case late == nil && !q.IsInTime():
			late = &requests[i]
		case late != nil && q.IsInTime():
			if seconds := (q.DoneAt() - late.Sent).Seconds(); seconds >= longest.Seconds {
				longest = Outage{At: late.Sent.Seconds(), Seconds: seconds, Recovered: true}
			}
			late = nil
			found = true
		}
	}

	if late != nil {
		longest = Outage{At: late.Sent.Seconds(), Seconds: (end - late.Sent).Seconds()}
		found = true
	}
	longest.DegradedSeconds = measureDegraded(requests).Seconds()
	return longest, found
}

// measureDegraded returns the longest period in which most proofs were late, including the first and the last.
func measureDegraded(requests []Request) (longest time.Duration) {
	type start struct {
		sent time.Duration
		lead int // of the late proofs over the others, before this request
	}

	// A later start with at least the same lead never gives a longer period, so the leads in this list fall.
	var starts []start
	lead := 0
	for _, q := range requests {
		if q.IsInTime() {
			lead -= q.Proofs
			continue
		}

		if len(starts) == 0 || lead < starts[len(starts)-1].lead {
			starts = append(starts, start{q.Sent, lead})
		}
		lead += max(1, q.Proofs)
		first := sort.Search(len(starts), func(i int) bool { return starts[i].lead < lead })
		longest = max(longest, q.DoneAt()-starts[first].sent)
	}
	return longest
}

// recoveryTarget evaluates the whole of the longest outage, including the time in which its fault lasted.
func (a *Availability) recoveryTarget() Target {
	t := Target{Name: "Recovery within 5 minutes", Of: "for the longest outage", GoalText: "5 min"}
	worst := a.worstOutage()
	seconds := worst.Seconds
	t.Note = "The resolution is " + formatSeconds(a.ResolutionSeconds) + "."

	degraded := a.longestDegraded()
	limit := recoveryTimeout.Seconds()
	if degraded >= limit && seconds < limit {
		seconds = degraded
		t.Of = "in which most proofs of a region were late or unanswered"
	}

	t.Measured = sprintf("%.0f s", math.Ceil(seconds))
	switch {
	case len(a.Outages) == 0:
		t.Measured = "no outage"
		t.Of = "during or after the faults"
	case !worst.Recovered:
		t.Measured = "over " + formatSeconds(seconds)
	}

	scale := 1.1 * max(seconds, limit)
	t.Value = seconds / scale
	t.Goal = limit / scale

	// Nobody observes a region while it has no work, which can be the case at both ends of a period.
	unobserved := 2 * a.ResolutionSeconds
	switch {
	case degraded >= max(limit, unobserved), !worst.Recovered && !worst.EndedByLie:
		t.Verdict = Missed
	case max(seconds, degraded)+unobserved >= limit:
		t.Verdict = NotTested // too close to tell
	case slices.ContainsFunc(a.Outages, func(o Outage) bool { return o.EndedByLie }):
		t.Verdict = NotTested // the region may never have recovered
	case a.EndedEarly:
		t.Verdict = NotTested // a longer run could have had a longer outage
	case len(a.Outages) == 0 && !a.VotersInterrupted:
		t.Verdict = NotTested // there was nothing to recover from
	default:
		t.Verdict = Met
	}
	return t
}

// longestDegraded returns the longest degraded period of any region, in seconds.
func (a *Availability) longestDegraded() (seconds float64) {
	for _, o := range a.Outages {
		seconds = max(seconds, o.DegradedSeconds)
	}
	return seconds
}

// worstOutage returns the longest of the outages of honest regions that never ended, or else the longest of all.
// Without any, it returns one of no length.
func (a *Availability) worstOutage() Outage {
	all := append([]Outage{{Recovered: true}}, a.Outages...)
	endless := slices.DeleteFunc(slices.Clone(all), func(o Outage) bool { return o.Recovered || o.EndedByLie })
	if len(endless) > 0 {
		all = endless
	}
	return slices.MaxFunc(all, func(x, y Outage) int { return cmp.Compare(x.Seconds, y.Seconds) })
}

// describeOutage describes the worst outage, and how exact the measurement is.
func (a *Availability) describeOutage() string {
	worst := a.worstOutage()
	text := sprintf("the longest lasted %s, in region %s from %s", formatSeconds(worst.Seconds), worst.Region,
		formatSeconds(worst.At))
	switch {
	case len(a.Outages) == 0:
		text = sprintf("none: in the honest regions, every proof had a receipt within %.0f s "+
			"and a certificate within %.0f s", receiptTimeout.Seconds(), CertificateTimeout.Seconds())
	case worst.EndedByLie:
		text += " until it turned Byzantine"
	case !worst.Recovered:
		text += " until the run ended"
	}

	// A shorter period can consist of a single request that waited for its timeout.
	degraded := a.longestDegraded()
	if degraded > max(worst.Seconds+a.ResolutionSeconds, CertificateTimeout.Seconds()) {
		text += "; for " + formatSeconds(degraded) + ", most proofs of a region were late or unanswered"
	}
	if a.EndedEarly {
		text += "; a fault ended with the workload, before the regions had shown that they recover"
	}
	return text + "; the resolution is " + formatSeconds(a.ResolutionSeconds)
}

// Outage describes the longest outage, or returns "" for a run without faults.
func (r *Report) Outage() string {
	if r.Availability == nil {
		return ""
	}
	return r.Availability.describeOutage()
}
