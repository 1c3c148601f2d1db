// Package check contains checks for the tests of several packages.
package check

import (
	"errors"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const pollInterval = 5 * time.Millisecond

// Within polls until ok returns true. It returns false if that takes longer than limit.
func Within(limit time.Duration, ok func() bool) bool {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for deadline := time.Now().Add(limit); !ok(); <-tick.C {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// Eventually polls until ok returns true. It fails the test if that takes longer than limit.
func Eventually(t testing.TB, limit time.Duration, what string, ok func() bool) {
	t.Helper()
	if !Within(limit, ok) {
		t.Fatalf("not within %v: %s", limit, what)
	}
}

// ErrorIs fails the test unless err is each of the targets.
func ErrorIs(t testing.TB, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("error %v is not %v", err, target)
		}
	}
}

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

// Seed returns the seed of a random test and logs it. It is $RAPID_SEED, as for the property tests, or else a new one.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(os.Getenv("RAPID_SEED"), 0, 64)
	if err != nil {
		seed = rand.Uint64() //nolint:gosec // not a secret
	}
	t.Logf("RAPID_SEED=%d repeats this test", seed)
	return seed
}
