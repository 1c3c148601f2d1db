package instrument

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// Registry is a [*prometheus.Registry] or a [*Shared].
type Registry interface {
	prometheus.Registerer
	prometheus.Gatherer
	prometheus.Collector
}

// Shared is a registry for many nodes in one process. A [Set] finds an existing metric in it by name. Prometheus finds
// one only after the duplicate was built, and starts a goroutine for that.
type Shared struct {
	*prometheus.Registry
	metrics sync.Map // metricKey to prometheus.Collector
}

// metricKey identifies a metric with at most one constant label.
type metricKey struct{ prefix, name, label, value string }

// NewShared returns an empty registry.
func NewShared() *Shared { return &Shared{Registry: prometheus.NewRegistry()} }

// Unregister keeps the metric, because other nodes use it.
func (*Shared) Unregister(prometheus.Collector) bool { return false }

// create builds and registers a metric, unless a shared registry has it.
func create[C prometheus.Collector](s *Set, name string, labels prometheus.Labels, build func() C) C {
	shared, isShared := s.registry.(*Shared)
	if !isShared || len(labels) > 1 {
		return Register(s, build())
	}

	key := metricKey{prefix: s.prefix, name: name}
	for label, value := range labels {
		key.label = label
		key.value = value
	}

	stored, _ := shared.metrics.Load(key)
	metric, found := stored.(C)
	if !found {
		metric = Register(s, build())
		shared.metrics.Store(key, metric)
	}
	return metric
}
