package status

import (
	"cmp"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/sdk/wire"
)

func (rp *Reporter) twins() (list []wire.TwinStatus) {
	for _, tw := range rp.Twins.Found() {
		s := wire.TwinStatus{
			Kind:   wire.TwinNode,
			Name:   cmp.Or(rp.Roster.Name(tw.Peer), tw.Peer.String()),
			First:  tw.Addresses[0],
			Second: tw.Addresses[1],
			Seen:   tw.Seen.UTC().Format(time.RFC3339),
		}
		if tw.Region {
			s.Kind = wire.TwinRegion
		}
		list = append(list, s)
	}
	return list
}

// twinMetrics has a series for each twin, so that an alert can name both addresses.
type twinMetrics struct {
	rp   *Reporter
	desc *prometheus.Desc
}

func newTwinMetrics(rp *Reporter) twinMetrics {
	return twinMetrics{
		rp,
		prometheus.NewDesc("bizra_node_twin",
			"1 for each node or region that this node has seen running twice in the last ten minutes.",
			[]string{"kind", "name", "first", "second"}, nil),
	}
}

func (m twinMetrics) Describe(ch chan<- *prometheus.Desc) { ch <- m.desc }

func (m twinMetrics) Collect(ch chan<- prometheus.Metric) {
	twins := m.rp.twins()
	if len(twins) == 0 { // so that the metric can be found before it is needed
		// Prometheus drops empty labels.
		ch <- prometheus.MustNewConstMetric(m.desc, prometheus.GaugeValue, 0, "none", "none", "none", "none")
	}
	for _, s := range twins {
		metric, err := prometheus.NewConstMetric(m.desc, prometheus.GaugeValue, 1, s.Kind, s.Name, s.First, s.Second)
		if err == nil {
			ch <- metric
		}
	}
}
