package attester

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/internal/instrument"
)

const metricsPrefix = "bizra_attest"

type metrics struct {
	latency   prometheus.Histogram
	alarms    *prometheus.CounterVec // by kind
	exchanges *prometheus.CounterVec // by outcome
	dropped   *prometheus.CounterVec // by queue
}

// newMetrics registers the driver's metrics. status is called on each scrape.
func newMetrics(registry prometheus.Registerer, status func() attest.MachineStatus) *metrics {
	s := instrument.New(registry, metricsPrefix, nil)
	instrument.Register(s, prometheus.Collector(newStatusMetrics(status)))
	m := &metrics{
		latency: s.Histogram("certificate_seconds",
			"Time from when a majority of this region's voters agree on a checkpoint until its certificate is applied.",
			[]float64{.005, .01, .025, .05, .1, .15, .25, .5, 1, 2.5, 5, 10, 30, 60, 300}),
		alarms: s.Counters("alarms_total", "Operator alarms raised for evidence, "+
			"conflicting certificates and refusals.",
			"kind"),
		exchanges: s.Counters("exchanges_total", "Exchanges with voters in other regions: "+
			"this node's requests that succeeded or failed, and those of other regions that it served.",
			"outcome"),
		dropped: s.Counters("dropped_total", "Messages and commands dropped because a "+
			"queue was full. They are retried.",
			"queue"),
	}

	for _, kind := range []attest.AlarmKind{
		attest.AlarmEvidence, attest.AlarmCertificate, attest.AlarmForked, attest.AlarmRefused, attest.AlarmRefuses,
		attest.AlarmUnproven,
	} {
		m.alarms.WithLabelValues(string(kind)) // so that it is reported as 0
	}

	return m
}

// statusMetrics is a Prometheus collector that derives its metrics from the machine's status on each scrape.
type statusMetrics struct {
	status   func() attest.MachineStatus
	own      []gauge[attest.MachineStatus]
	regions  []gauge[attest.RegionStatus]
	messages *prometheus.Desc
}

// gauge is a metric with the function that reads its value from a status.
type gauge[S any] struct {
	*prometheus.Desc
	value func(*S) int64
}

// newStatusMetrics defines the metrics for this region, and those for each other region, whose name is in the label
// "origin".
func newStatusMetrics(status func() attest.MachineStatus) *statusMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(metricsPrefix+"_"+name, help, labels, nil)
	}
	boolValue := func(b bool) int64 { return int64(instrument.Bool(b)) }

	return &statusMetrics{
		status:   status,
		messages: desc("messages_total", "Attestation messages received.", "outcome"),
		own: []gauge[attest.MachineStatus]{
			{
				desc("attested_entries", "Number of attested entries in this region's ledger."),
				func(s *attest.MachineStatus) int64 { return s.Size },
			},
			{
				desc("checkpoints_uncertified", "Number of this region's checkpoints that have no certificate yet."),
				func(s *attest.MachineStatus) int64 { return int64(s.Waiting) },
			},
		},
		regions: []gauge[attest.RegionStatus]{
			{
				desc("voted_entries", "Number of entries in another region's ledger that this region has voted for.",
					"origin"),
				func(r *attest.RegionStatus) int64 { return r.Voted },
			},
			{
				desc("attested_seen_entries",
					"Number of entries in another region's ledger that are known to be attested.", "origin"),
				func(r *attest.RegionStatus) int64 { return r.Certified },
			},
			{
				desc("checkpoints_waiting", "Number of another region's checkpoints that are "+
					"waiting for this region's vote.", "origin"),
				func(r *attest.RegionStatus) int64 { return int64(r.Waiting) },
			},
			{
				desc("votes_missing", "Number of this region's waiting checkpoints if another region has not "+
					"cosigned the latest one, or else 0.", "origin"),
				func(r *attest.RegionStatus) int64 { return int64(r.Missing) },
			},
			{
				desc("evidence", "1 if there is evidence that the region equivocated.", "origin"),
				func(r *attest.RegionStatus) int64 { return boolValue(r.Evidence) },
			},
			{
				desc("refused_by", "1 if another region is refusing to cosign a checkpoint from this region.",
					"origin"),
				func(r *attest.RegionStatus) int64 { return boolValue(r.Refuses != "") },
			},
		},
	}
}

// Describe implements prometheus.Collector.
func (m *statusMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.messages
	for _, g := range m.own {
		ch <- g.Desc
	}
	for _, g := range m.regions {
		ch <- g.Desc
	}
}

// Collect implements prometheus.Collector.
func (m *statusMetrics) Collect(ch chan<- prometheus.Metric) {
	st := m.status()
	for _, g := range m.own {
		ch <- prometheus.MustNewConstMetric(g.Desc, prometheus.GaugeValue, float64(g.value(&st)))
	}

	messages := map[string]int{
		"invalid":        st.Counts.Invalid,
		"other_document": st.Counts.Other,
		"useless":        st.Counts.Useless,
		"useful":         st.Counts.Received - st.Counts.Invalid - st.Counts.Other - st.Counts.Useless,
	}
	for outcome, count := range messages {
		ch <- prometheus.MustNewConstMetric(m.messages, prometheus.CounterValue, float64(count), outcome)
	}

	for i := range st.Regions {
		region := &st.Regions[i]
		for _, g := range m.regions {
			ch <- prometheus.MustNewConstMetric(g.Desc, prometheus.GaugeValue, float64(g.value(region)), region.Region)
		}
	}
}
