package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

// failoverIdleMax is how soon after a leader's crash its region must receive a proof, for the failover to be timed.
// Otherwise, the time would only show when the region had work again.
const failoverIdleMax = time.Second

// measureAvailability measures how agents were served. It returns nil unless the run had faults and completed its
// workload.
func (r *run) measureAvailability() *report.Availability {
	duration := r.plan.Work.Duration
	if len(r.plan.Faults) == 0 || r.moments[len(r.moments)-1].At < duration.Seconds() {
		return nil
	}

	result := &report.Availability{Seconds: duration.Seconds(), Due: r.plan.proofCount()}
	for i, fault := range r.faults {
		if fault.TookEffect && r.plan.Faults[i].Fault.interruptsVoters(r.world) {
			result.VotersInterrupted = true
		}
	}

	// A Byzantine region guarantees nothing, but its outages count for as long as it was honest.
	for _, c := range r.work.agentGroupsOf(true) {
		result.Due -= c.tally.due
		turned := r.turnedByzantineAt(c.region)
		requests := report.TruncateRequests(r.listRequests(c), turned)
		if outage, found := report.FindOutage(requests, turned); found {
			outage.Region = c.region
			outage.EndedByLie = !outage.Recovered
			result.Outages = append(result.Outages, outage)
		}
	}

	for _, c := range r.work.agentGroupsOf(false) {
		result.Due -= c.tally.dueBad
		requests := r.listRequests(c)
		result.Count(requests)
		result.EndedEarly = result.EndedEarly || (r.hasEndedFaultEarly() && !r.servedDuringLastFault(requests))
		if outage, found := report.FindOutage(requests, r.measure.ended.Sub(r.measure.began)); found {
			outage.Region = c.region
			result.Outages = append(result.Outages, outage)
		}
	}

	return result
}

// listRequests returns the requests that a region has served or failed to serve, in the order in which they were sent.
func (r *run) listRequests(c *agentGroup) (list []report.Request) {
	for _, q := range c.tally.requests {
		list = append(list, r.timeRequest(q))
	}
	slices.SortStableFunc(list, func(a, b report.Request) int { return cmp.Compare(a.Sent, b.Sent) })
	return list
}

func (r *run) timeRequest(q request) report.Request {
	sent := q.submitted.Sub(r.measure.began)
	timed := report.Request{Proofs: q.proofs, Failed: q.failed, Sent: sent, Response: sent + q.took}
	if q.failed {
		return timed
	}

	if at, ok := r.measure.attestedAt(q.region, q.index); ok {
		timed.Certificate = at.Sub(r.measure.began)
	}
	return timed
}

// hasEndedFaultEarly reports whether the end of the workload has ended a fault that can stop an honest region.
func (r *run) hasEndedFaultEarly() bool {
	byzantine, tolerated := r.world.byzantineRegions()
	for _, fault := range r.faults {
		endedWithWorkload := fault.Until >= r.plan.Work.Duration.Seconds()
		isToleratedLie := fault.Lie && len(byzantine) <= tolerated
		if endedWithWorkload && !isToleratedLie {
			return true
		}
	}
	return false
}

// servedDuringLastFault reports whether a region was in service when the workload ended. It must have completed a
// request that was sent after the faults last changed. One success can be luck, so no recent request may have been
// late, or have waited for the end of the faults.
func (r *run) servedDuringLastFault(requests []report.Request) (served bool) {
	end := r.plan.Work.Duration
	for _, q := range requests {
		wasLate := !q.IsInTime() && q.DoneAt() > end-report.CertificateTimeout
		waited := q.Response >= end && q.Sent < end-time.Second
		if wasLate || waited {
			return false
		}
		served = served || (q.IsInTime() && q.Sent >= r.faultsChangedAt && q.DoneAt() < end)
	}
	return served
}

// turnedByzantineAt returns when the first fault began that made a region lie.
func (r *run) turnedByzantineAt(region string) time.Duration {
	first := r.plan.Work.Duration.Seconds()
	for _, fault := range r.faults {
		if fault.Lie && slices.Contains(fault.Regions, region) {
			first = min(first, fault.From)
		}
	}
	return durationOf(first)
}

func durationOf(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

// interruptsVoters reports whether the fault has stopped honest voters or cut their links.
func (f *Fault) interruptsVoters(w *testbed) bool {
	if !kinds()[f.Name()].outage {
		return false
	}

	isHonest := func(region string) bool { return !w.IsByzantine(region) }
	if hitsWholeRegions := f.cfg.Target == ""; hitsWholeRegions {
		return slices.ContainsFunc(f.regions, isHonest)
	}
	return slices.ContainsFunc(f.victims, func(n *world.Node) bool { return n.Votes && isHonest(n.Region) })
}

// measureFailover times each crash of an honest leader, until its region has acknowledged a new proof.
func (r *run) measureFailover() report.Timing {
	var took []time.Duration
	for _, c := range r.work.agentGroupsOf(false) {
		inRegion := func(n *world.Node) bool { return n.Region == c.region }
		for i, fault := range r.faults {
			if fault.LeadersLost == 0 || !slices.ContainsFunc(r.plan.Faults[i].Fault.victims, inRegion) {
				continue
			}

			crashed := r.measure.began.Add(durationOf(fault.From))
			if receipt, hadWork := r.findFirstReceipt(c, crashed); hadWork {
				took = append(took, receipt.Sub(crashed))
			}
		}
	}

	return report.Timing{
		Name:  report.TimingFailover,
		What:  "leader crashed → first receipt for a new proof in that region",
		Count: len(took),
		Took:  report.QuantilesOf(took),
	}
}

// findFirstReceipt returns when a region first acknowledged a proof that was sent after a crash. If it never did, that
// is the end of the run, so that such a region cannot improve the result.
func (r *run) findFirstReceipt(c *agentGroup, crashed time.Time) (first time.Time, hadWork bool) {
	first = r.measure.ended
	for _, q := range c.tally.requests {
		if q.submitted.Before(crashed) {
			continue
		}

		hadWork = hadWork || q.submitted.Sub(crashed) <= failoverIdleMax
		if receipt := q.submitted.Add(q.took); !q.failed && receipt.Before(first) {
			first = receipt
		}
	}
	return first, hadWork
}
