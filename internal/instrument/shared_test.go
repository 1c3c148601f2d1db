package instrument

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestShared_SharesOnlyEqualMetrics(t *testing.T) {
	registry := NewShared()
	counter := func(prefix, name, region string) prometheus.Counter {
		return New(registry, prefix, prometheus.Labels{"region": region}).Counter(name, "A counter.")
	}

	first := counter("follow", "entries_total", "a")
	if counter("follow", "entries_total", "a") != first {
		t.Error("creating a counter again gave another one, want the same")
	}

	for difference, other := range map[string]prometheus.Counter{
		"prefix": counter("serve", "entries_total", "a"),
		"name":   counter("follow", "checkpoints_total", "a"),
		"label":  counter("follow", "entries_total", "b"),
	} {
		if other == first {
			t.Errorf("creating a counter with another %s gave the first one, want a new one", difference)
		}
	}
}
