// Package check provides checks shared by the tests of several packages.
package check

import (
	"errors"
	"math/rand/v2"
	"os"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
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

// NoError fails the test if any of the errors is not nil.
func NoError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Equal marks the test as failed, and prints the difference, unless the values are deeply equal. It also compares
// unexported fields. A nil slice or map differs from an empty one.
func Equal[T any](t testing.TB, got, want T) {
	t.Helper()
	allFields := cmp.Exporter(func(reflect.Type) bool { return true })
	if diff := cmp.Diff(want, got, allFields); diff != "" {
		t.Errorf("unexpected value (-want +got):\n%s", diff)
	}
}

// Must returns value, or panics with err. It is for setup that cannot fail, where an expression is needed.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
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
