package status

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/instrument"
)

// scores are the metrics of what the gates computed. Only the leader that proposed a proof records it, so the sum over
// a region's nodes counts no proof twice, and replaying the log counts nothing.
type scores struct {
	dimensions                  []prometheus.Observer // of FATE, in the order of its name
	composite, belief, measured prometheus.Histogram
	trades                      prometheus.Counter
}

func newScores(s *instrument.Set) scores {
	// A bucket includes its upper bound, but a score that equals a limit passes. Two bounds therefore lie just below
	// the usual limits.
	buckets := []float64{0, .25, .5, .7, .8, .8499, .9, .9499, .96, .97, .98, .99, 1}
	fate := instrument.Register(s, prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "bizra_fate_score",
		Buckets: buckets,
		Help:    "Measured FATE scores of each tool call, reported by the leader. Unmeasured scores are excluded.",
	}, []string{"dimension"}))
	m := scores{
		composite: s.Histogram("fate_composite",
			"Product of the FATE scores of each tool call whose ethics the region measured, reported by the leader.",
			buckets),
		belief: s.Histogram("ntu_belief",
			"Session NTU belief after each reported result, reported by the leader. This is not a success rate.",
			[]float64{.1, .2, .3, .4, .5, .6, .7, .8, .9, 1}),
		measured: s.Histogram("snr_measured",
			"Measured SNR of each ledger entry whose call has targets, reported by the leader.", buckets),
		trades: s.Counter("fsm_trades_total", "Total accepted market actions, including payments, reported "+
			"by the leader."),
	}

	for _, name := range []string{"fidelity", "accountability", "transparency", "ethics"} {
		m.dimensions = append(m.dimensions, fate.WithLabelValues(name))
	}
	return m
}

// Appended records the scores of a new ledger entry.
func (m *scores) Appended(r *fsm.Receipt) {
	if r.Fate != nil {
		// Without ethics, the product would be 1 for a call that no rule could evaluate.
		if r.Fate.HasMeasuredEthics() {
			m.composite.Observe(r.Fate.Composite)
		}

		for i, score := range r.Fate.Scores.All() {
			if score.Measured() {
				m.dimensions[i].Observe(float64(score.Value))
			}
		}
	}

	if r.NTU != nil {
		m.belief.Observe(r.NTU.Belief)
	}
	if r.Targets != nil {
		m.measured.Observe(r.Targets.MeasuredSNR)
	}
	if r.Market != nil {
		m.trades.Inc()
	}
}
