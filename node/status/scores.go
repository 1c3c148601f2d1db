package status

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/pci"
)

// scores are the metrics of what the gates computed. Only the leader that proposed a proof records it, so the sum over
// a region's nodes counts no proof twice, and replaying the log counts nothing.
type scores struct {
	dimensions                                     []prometheus.Observer // of FATE, in the order of its name
	composite, belief, claimed, measured, passRate prometheus.Histogram
	trades                                         prometheus.Counter
}

func newScores(s *instrument.Set) scores {
	// A bucket includes its upper bound, but a score that equals a limit passes. Two bounds therefore lie just below
	// the usual limits.
	buckets := []float64{0, .25, .5, .7, .8, .8499, .9, .9499, .96, .97, .98, .99, 1}
	fate := instrument.Register(s, prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "bizra_fate_score",
		Buckets: buckets,
		Help:    "FATE's four scores of each step that it judged, on the leader. Ethics comes from the agent's claims.",
	}, []string{"dimension"}))
	m := scores{
		composite: s.Histogram("fate_composite", "FATE's composite score of each step that it judged, on the leader.",
			buckets),
		belief: s.Histogram("ntu_belief",
			"Belief of the session's NTU after each accepted step, on the leader. It is no rate of success.",
			[]float64{.1, .2, .3, .4, .5, .6, .7, .8, .9, 1}),
		claimed: s.Histogram("snr_claimed",
			"The snr_score that the agent claimed in each ledger entry, on the leader.", buckets),
		measured: s.Histogram("snr_measured",
			"The measured SNR of each ledger entry whose call has targets, on the leader.", buckets),
		passRate: s.Histogram("agent_pass_rate",
			"The agent's pass rate after each of its ledger entries, on the leader.", buckets),
		trades: s.Counter("fsm_trades_total", "Accepted actions in the market, including payments, on the leader."),
	}

	for _, name := range []string{"fidelity", "accountability", "transparency", "ethics"} {
		m.dimensions = append(m.dimensions, fate.WithLabelValues(name))
	}
	return m
}

// Appended records the scores of a new ledger entry.
func (m *scores) Appended(proof *pci.Envelope, r *fsm.Receipt) {
	// FATE has not judged a step that waits for a person. Its scores only explain.
	if f := r.Fate; f != nil && r.Reason != outcome.ReasonApprovalNeeded {
		m.composite.Observe(f.Composite)
		for i, score := range [...]float64{
			f.Scores.Fidelity, f.Scores.Accountability, f.Scores.Transparency, f.Scores.Ethics,
		} {
			m.dimensions[i].Observe(score)
		}
	}

	if r.NTU != nil {
		m.belief.Observe(r.NTU.Belief)
	}
	if r.Agent != nil { // operators have no pass rate, and both histograms must cover the same proofs
		m.claimed.Observe(proof.Metadata.SNRScore)
		m.passRate.Observe(r.Agent.PassRate)
	}
	if r.Targets != nil {
		m.measured.Observe(r.Targets.MeasuredSNR)
	}
	if r.Market != nil {
		m.trades.Inc()
	}
}
