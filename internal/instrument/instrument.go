// Package instrument creates and registers Prometheus metrics. Components that use the same registry share metrics of
// the same name, which saves about 70 KB per node in simulations with thousands of nodes.
package instrument

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// Set creates the metrics of one part of a node. Like promauto, it panics if two metrics contradict each other.
type Set struct {
	registry   prometheus.Registerer
	prefix     string
	labels     prometheus.Labels
	collectors []prometheus.Collector
}

// New returns an empty set. Its metrics have the prefix, such as bizra_gossip, and the labels, which may be nil.
// Without a registry, the metrics count but are not exported.
func New(registry prometheus.Registerer, prefix string, labels prometheus.Labels) *Set {
	return &Set{registry: registry, prefix: prefix, labels: labels}
}

// Register registers a collector with the set's registry. If there is an equal one, Register returns that.
func Register[C prometheus.Collector](s *Set, c C) C {
	if s.registry == nil {
		return c
	}

	err := s.registry.Register(c)
	if registered, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		if existing, same := registered.ExistingCollector.(C); same {
			return existing
		}
	}

	if err != nil {
		panic(err)
	}

	s.collectors = append(s.collectors, c)
	return c
}

// Unregister removes the metrics from the registry.
func (s *Set) Unregister() {
	for _, c := range s.collectors {
		s.registry.Unregister(c)
	}
}

func (s *Set) options(name, help string) prometheus.Opts {
	return prometheus.Opts{Namespace: s.prefix, Name: name, Help: help, ConstLabels: s.labels}
}

// Counter creates a counter.
func (s *Set) Counter(name, help string) prometheus.Counter {
	return create(s, name, s.labels, func() prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts(s.options(name, help)))
	})
}

// Counters creates a counter for each combination of labels.
func (s *Set) Counters(name, help string, labels ...string) *prometheus.CounterVec {
	return create(s, name, s.labels, func() *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts(s.options(name, help)), labels)
	})
}

// CounterFunc creates a counter that is computed when it is read.
func (s *Set) CounterFunc(name, help string, value func() float64) {
	if s.registry != nil {
		create(s, name, s.labels, func() prometheus.CounterFunc {
			return prometheus.NewCounterFunc(prometheus.CounterOpts(s.options(name, help)), value)
		})
	}
}

// Gauge creates a gauge.
func (s *Set) Gauge(name, help string) prometheus.Gauge {
	return create(s, name, s.labels, func() prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts(s.options(name, help)))
	})
}

// GaugeFunc creates a gauge that is computed when it is read.
func (s *Set) GaugeFunc(name, help string, value func() float64) {
	s.gaugeFunc(name, help, s.labels, value)
}

// GaugeFuncs creates a gauge for each value of a label. It is computed when it is read.
func (s *Set) GaugeFuncs(name, help, label string, values []string, value func(i int) float64) {
	for i, v := range values {
		s.gaugeFunc(name, help, prometheus.Labels{label: v}, func() float64 { return value(i) })
	}
}

func (s *Set) gaugeFunc(name, help string, labels prometheus.Labels, value func() float64) {
	if s.registry != nil {
		create(s, name, labels, func() prometheus.GaugeFunc {
			options := s.options(name, help)
			options.ConstLabels = labels
			return prometheus.NewGaugeFunc(prometheus.GaugeOpts(options), value)
		})
	}
}

// Flag creates a gauge that is 1 while on returns true.
func (s *Set) Flag(name, help string, on func() bool) {
	s.GaugeFunc(name, help, func() float64 { return Bool(on()) })
}

// Bool returns 1 for true, and 0 for false.
func Bool(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Histogram creates a histogram. [prometheus.ExponentialBuckets] returns its buckets.
func (s *Set) Histogram(name, help string, buckets []float64) prometheus.Histogram {
	return create(s, name, s.labels, func() prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace:   s.prefix,
			Name:        name,
			Help:        help,
			ConstLabels: s.labels,
			Buckets:     buckets,
		})
	})
}
