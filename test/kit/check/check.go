// Package check provides checks shared by the tests of several packages.
package check

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"strconv"
	"testing"
	"time"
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

// Equal marks the test as failed, and prints the fields and elements that differ, unless the values are deeply equal.
// A nil slice or map differs from an empty one. Use their Equal method for times.
func Equal[T any](t testing.TB, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("unexpected value:%s", describeDifference("", reflect.ValueOf(&got), reflect.ValueOf(&want)))
	}
}

// describeDifference returns one line for each part of a value that differs. It stands in for go-cmp, which users of
// the Go SDK would have to download, because the SDK's tests import this package.
func describeDifference(path string, got, want reflect.Value) (lines string) {
	switch kind := got.Kind(); {
	case kind == reflect.Pointer && !got.IsNil() && !want.IsNil():
		return describeDifference(path, got.Elem(), want.Elem())
	case kind == reflect.Struct:
		for i := range got.NumField() {
			lines += describeDifference(path+"."+got.Type().Field(i).Name, got.Field(i), want.Field(i))
		}
	case kind == reflect.Slice && got.Len() > 0 && got.Len() == want.Len():
		for i := range got.Len() {
			lines += describeDifference(fmt.Sprintf("%s[%d]", path, i), got.Index(i), want.Index(i))
		}
	case fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", want):
		lines = fmt.Sprintf("\ngot%s = %#v, want %#v", path, got, want)
	}
	return lines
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
