// Package metricstest reads Prometheus metrics in tests. It is separate from package check, whose dependencies Go SDK
// users must download.
package metricstest

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// Count returns the value of a counter.
func Count(t testing.TB, counter prometheus.Collector) float64 {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(counter)
	families, err := registry.Gather()
	if err != nil || len(families) != 1 || len(families[0].GetMetric()) != 1 {
		t.Fatalf("read a counter: %v, %v", families, err)
	}
	return families[0].GetMetric()[0].GetCounter().GetValue()
}

// Samples returns the number and the sum of a histogram's samples. label is the value of its only label, or "".
func Samples(t testing.TB, registry prometheus.Gatherer, name, label string) (count, sum float64) {
	t.Helper()
	families, err := registry.Gather()
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name && (label == "" || m.GetLabel()[0].GetValue() == label) {
				return float64(m.GetHistogram().GetSampleCount()), m.GetHistogram().GetSampleSum()
			}
		}
	}

	t.Fatalf("there is no histogram %s with the label %q: %v", name, label, err)
	return 0, 0
}
