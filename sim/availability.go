package sim

import (
	"slices"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

// availability measures how agents were served. It returns nil unless the run had faults and completed its workload.
func (r *run) availability() *report.Availability {
	if len(r.plan.Faults) == 0 || r.moments[len(r.moments)-1].At < r.plan.Work.Duration.Seconds() {
		return nil
	}

	result := &report.Availability{Seconds: r.plan.Work.Duration.Seconds(), Due: r.plan.proofs()}
	var regions [][]report.Request
	for _, c := range r.work.agentGroupsOf(true) { // a Byzantine region guarantees nothing
		result.Due -= c.tally.due
	}

	for _, c := range r.work.agentGroupsOf(false) {
		result.Due -= c.tally.dueBad
		var requests []report.Request
		for _, x := range c.tally.served {
			q := report.Request{Proofs: x.proofs, Sent: x.submitted.Sub(r.measure.began)}
			q.Receipt = q.Sent + x.took
			if at, ok := r.measure.attestedAt(x.region, x.index); ok {
				q.Certificate = at.Sub(r.measure.began)
			}
			requests = append(requests, q)
		}

		regions = append(regions, requests)
	}

	var faults []time.Duration
	for i, f := range r.plan.Faults {
		switch {
		// Recovery counts from the start of a fault. If the fault takes a majority away, it counts from the end.
		case !r.faults[i].TookEffect, !f.Fault.interruptsVoters(r.world):
		case f.Fault.Name() != "halves" && !slices.ContainsFunc(f.Fault.regions, r.work.worksIn):
			result.Untimed++ // the receipts of other regions show nothing
		case !f.Fault.takesMajority(r.world):
			faults = append(faults, f.From)
		case f.Until == 0:
			faults = append(faults, r.plan.Work.Duration)
		default:
			faults = append(faults, f.Until)
		}
	}

	result.Measure(regions, faults)
	return result
}

// interruptsVoters reports whether the fault has stopped honest voters or cut their links. Only then do receipts and
// certificates show a recovery.
func (f *Fault) interruptsVoters(w *testbed) bool {
	if !kinds()[f.Name()].outage {
		return false
	}

	isHonestVoter := func(n *world.Node) bool { return n.Votes && !w.IsByzantine(n.Region) }
	hitsWholeRegions := f.cfg.Target == ""
	return hitsWholeRegions || slices.ContainsFunc(f.victims, isHonestVoter)
}

// takesMajority reports whether the fault leaves a region without a majority of its voters, or cuts it off from a
// quorum of regions.
func (f *Fault) takesMajority(w *testbed) bool {
	if f.Name() == "cut-region" || f.Name() == "halves" {
		return true
	}

	return slices.ContainsFunc(f.regions, func(region string) bool {
		spared := slices.DeleteFunc(slices.Clone(w.Voters(region)), func(n *world.Node) bool {
			return slices.Contains(f.victims, n)
		})
		return 2*len(spared) <= w.Config.Voters
	})
}
