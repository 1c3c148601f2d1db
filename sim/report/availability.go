package report

import (
	"cmp"
	"math"
	"time"
)

// A proof is served if its responses come within these times.
const (
	receiptTimeout     = 5 * time.Second
	CertificateTimeout = 30 * time.Second
)

// Request is a request that a region has accepted or failed to serve. Its times count from the beginning of the
// workload.
type Request struct {
	Proofs      int // of the workload, that it stands for
	Failed      bool
	Sent        time.Duration
	Response    time.Duration // the receipt, or when the client gave up
	Certificate time.Duration // 0 if none came
}

// IsInTime reports whether the request was acknowledged and attested in time.
func (q Request) IsInTime() bool { return q.hasReceiptInTime() && q.hasCertificateInTime() }

func (q Request) hasReceiptInTime() bool { return !q.Failed && q.Response-q.Sent <= receiptTimeout }

func (q Request) hasCertificateInTime() bool {
	return q.Certificate > 0 && q.Certificate-q.Sent <= CertificateTimeout
}

// DoneAt returns the time of the last thing that happened to the request.
func (q Request) DoneAt() time.Duration { return max(q.Response, q.Certificate) }

// TruncateRequests returns the state of the requests at the time end. A completed request is unchanged, an overdue one
// fails at end, and all others are left out.
func TruncateRequests(requests []Request, end time.Duration) (truncated []Request) {
	for _, q := range requests {
		isComplete := (q.Failed || q.Certificate > 0) && q.DoneAt() < end
		isReceiptOverdue := min(q.Response, end)-q.Sent > receiptTimeout
		isCertificateOverdue := end-q.Sent > CertificateTimeout

		switch {
		case isComplete:
			truncated = append(truncated, q)
		case isReceiptOverdue, isCertificateOverdue:
			truncated = append(truncated, Request{Proofs: q.Proofs, Failed: true, Sent: q.Sent, Response: end})
		}
	}
	return truncated
}

// Availability describes how a federation served its agents in a run with faults.
type Availability struct {
	Seconds  float64 `json:"seconds"`          // of the workload
	Due      int     `json:"due"`              // valid proofs, also those that could not be sent
	Served   int     `json:"served"`           // had a receipt within 5 s
	Attested int     `json:"attested_in_time"` // had a certificate within 30 s

	Outages []Outage `json:"outages"` // at most one for each region

	// ResolutionSeconds is the longest time in which an honest region had no request. An outage that begins or ends in
	// such a time is measured too short or too long.
	ResolutionSeconds float64 `json:"resolution_seconds"`
	// VotersInterrupted is set if a fault stopped honest voters or cut their links.
	VotersInterrupted bool `json:"voters_interrupted"`
	// EndedEarly is set if the end of the workload ended a fault from which some region had not recovered.
	EndedEarly bool `json:"ended_early,omitempty"`
}

// Count adds the requests of an honest region, in the order in which they were sent.
func (a *Availability) Count(requests []Request) {
	previous := 0.0
	for _, q := range requests {
		if q.hasReceiptInTime() {
			a.Served += q.Proofs
		}
		if q.hasCertificateInTime() {
			a.Attested += q.Proofs
		}

		sent := min(q.Sent.Seconds(), a.Seconds)
		a.ResolutionSeconds = max(a.ResolutionSeconds, sent-previous)
		previous = sent
	}
	a.ResolutionSeconds = max(a.ResolutionSeconds, a.Seconds-previous)
}

// evaluateTargets evaluates availability and recovery in a run with that many faults. a may be nil.
func (a *Availability) evaluateTargets(faults int) []Target {
	a = cmp.Or(a, &Availability{})
	return []Target{a.availabilityTarget(faults), a.recoveryTarget()}
}

// availabilityTarget gives a verdict only on a whole day: some seconds cannot show 99.9%.
func (a *Availability) availabilityTarget(faults int) Target {
	t := Target{Name: "99.9% availability", Verdict: NotTested}
	if a.Due == 0 || a.Seconds < (24*time.Hour).Seconds() {
		return t
	}

	percent := func(n int) string { return sprintf("%v%%", math.Floor(1e5*float64(n)/float64(a.Due))/1e3) }
	t.Measured = percent(a.Served)
	t.Of = sprintf("of %d valid proofs received a receipt within %.0f s, assuming the scenario's %s "+
		"and no others", a.Due, receiptTimeout.Seconds(), formatCount(faults, "fault"))
	t.Value = float64(a.Served) / float64(a.Due)
	t.Goal = 0.999
	t.GoalText = "99.9 %"
	t.Verdict = Met
	if 1000*a.Served < 999*a.Due {
		t.Verdict = Missed
	}
	t.Note = sprintf("%s were attested within %.0f s.", percent(a.Attested), CertificateTimeout.Seconds())
	return t
}
