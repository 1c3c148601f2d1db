package check

import (
	"os"
	"testing"
)

// E2EEnabled reports whether this run includes the end-to-end tests.
func E2EEnabled() bool {
	return os.Getenv("BIZRA_E2E") == "1"
}

// E2E skips a test unless BIZRA_E2E=1. A test begins with it if it needs real processes, sockets or Raft timers, or
// runs a long simulation.
func E2E(t testing.TB) {
	t.Helper()
	if !E2EEnabled() {
		t.Skip("an end-to-end test: set BIZRA_E2E=1 to run it") //nolint:forbidigo // only a tier may skip a test
	}
}

// ByTier returns quick in the first tier, and thorough with BIZRA_E2E=1. With it, an expensive test of a guarantee
// stays in the first tier with fewer cases. It also returns quick under the race detector, where everything is much
// slower, and Pebble records a stack trace for each read of a table.
func ByTier(quick, thorough int) int {
	if E2EEnabled() && !hasRaceDetector {
		return thorough
	}
	return quick
}

// Nightly skips a test unless BIZRA_NIGHTLY=1, which `make test-all` sets. A test begins with it if it needs a quiet
// machine or an outside program.
func Nightly(t testing.TB) {
	t.Helper()
	if os.Getenv("BIZRA_NIGHTLY") != "1" {
		t.Skip("a nightly test: set BIZRA_NIGHTLY=1 to run it") //nolint:forbidigo // only a tier may skip a test
	}
}
