package sim

import (
	"slices"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

// availability measures how agents were served. It returns nil unless the run had faults and completed its workload.
func (r *run) availability() *report.Availability {
	if len(r.plan.Faults) == 0 || r.moments[len(r.moments)-1].At < r.plan.Work.Duration.Seconds() {
		return nil
	}

	result := &report.Availability{Seconds: r.plan.Work.Duration.Seconds(), Due: r.plan.proofs()}
	result.Outages = r.outages()
	for _, c := range r.work.agentGroupsOf(true) { // a Byzantine region guarantees nothing
		result.Due -= c.tally.due
	}

	for _, c := range r.work.agentGroupsOf(false) {
		result.Due -= c.tally.dueBad
		for _, x := range c.tally.served {
			q := report.Request{Proofs: x.proofs, Sent: x.submitted.Sub(r.measure.began)}
			q.Receipt = q.Sent + x.took
			if at, ok := r.measure.attestedAt(x.region, x.index); ok {
				q.Certificate = at.Sub(r.measure.began)
			}
			result.Count(q)
		}
	}

	return result
}

// outages returns how long it took after each fault began until all regions served new proofs.
func (r *run) outages() (list []report.Outage) {
	for i, fault := range r.faults {
		if !fault.TookEffect {
			continue
		}

		// An outage that never ended counts with the rest of the run.
		at, recovered := r.recoveredAt(i)
		if !recovered {
			at = r.measure.ended
		}

		until := at.Sub(r.measure.began).Seconds()
		outage := report.Outage{
			Fault:             fault.Name,
			Seconds:           until - fault.From,
			AfterFaultSeconds: max(0, until-fault.Until),
			Recovered:         recovered,
		}

		// Other faults, such as packet loss, usually leave nothing to recover from. If they are severe enough, they do.
		disrupted := !recovered || outage.Seconds > report.CertificateTimeout.Seconds()
		if disrupted || r.plan.Faults[i].Fault.interruptsVoters(r.world) {
			list = append(list, outage)
		}
	}
	return list
}

// interruptsVoters reports whether the fault has stopped honest voters or cut their links.
func (f *Fault) interruptsVoters(w *testbed) bool {
	if !kinds()[f.Name()].outage {
		return false
	}

	isHonestVoter := func(n *world.Node) bool { return n.Votes && !w.IsByzantine(n.Region) }
	hitsWholeRegions := f.cfg.Target == ""
	return hitsWholeRegions || slices.ContainsFunc(f.victims, isHonestVoter)
}
