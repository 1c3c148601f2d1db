package instrument_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/test/kit/metricstest"
)

func gatherValues(t *testing.T, registry *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			values[f.GetName()] += m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}

	return values
}

func TestSet_SharesMetricsWithinRegistry(t *testing.T) {
	registry := prometheus.NewRegistry()
	first, second := instrument.New(registry, "x", nil), instrument.New(registry, "x", nil)
	a, b := first.Counter("events_total", "Events."), second.Counter("events_total", "Events.")
	a.Inc()
	b.Inc()
	if got := gatherValues(t, registry)["x_events_total"]; got != 2 || metricstest.Count(t, a) != 2 {
		t.Errorf("after one event at each of two nodes, %v events are exported", got)
	}

	other := instrument.New(registry, "x", prometheus.Labels{"of": "b"})
	other.GaugeFuncs("peers", "Peers.", "state", []string{"up", "down"}, func(i int) float64 { return float64(i + 1) })
	if got := gatherValues(t, registry)["x_peers"]; got != 3 {
		t.Errorf("one peer is up and two are down, and %v are exported", got)
	}

	other.Unregister()
	first.Unregister()
	if got := gatherValues(t, registry); len(got) != 0 {
		t.Errorf("after Unregister, these are exported: %v", got)
	}
}

func TestSet_WorksWithoutRegistry(t *testing.T) {
	s := instrument.New(nil, "x", nil)
	c := s.Counter("events_total", "Events.")
	c.Inc()
	s.GaugeFunc("peers", "Peers.", func() float64 { return 1 })
	s.Unregister()
	if got := metricstest.Count(t, c); got != 1 {
		t.Errorf("one event was counted as %v", got)
	}
}
