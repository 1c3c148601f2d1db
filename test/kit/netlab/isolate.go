package netlab

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// isolatedEnv is set in a test process that [Isolate] has started.
const isolatedEnv = "BIZRA_ISOLATED"

// Isolate gives a top-level test a network of its own, in which all of 10.0.0.0/24 is local. A connection to one of
// those addresses also comes from it, so one process can act as many hosts that are not loopback.
//
// A process cannot enter a user namespace once it has threads. So Isolate runs the test again in a new process, with
// further flags, and returns false when that has ended. The caller must then return. In the new process, Isolate
// returns true. It skips the test on a system that allows no namespaces.
func Isolate(t *testing.T, flags ...string) (isInside bool) {
	t.Helper()
	if os.Getenv(isolatedEnv) != "" {
		return true
	}
	requireNamespaces(t)

	const setUp = `ip link set lo up && ip route add local 10.0.0.0/24 dev lo && exec "$@"`
	args := []string{"--user", "--map-root-user", "--net", "sh", "-c", setUp, "sh", os.Args[0]}
	args = append(args, "-test.v", "-test.run", "^"+t.Name()+"$")

	test := exec.CommandContext(t.Context(), "unshare", append(args, flags...)...) //nolint:gosec // this test binary
	test.Env = append(os.Environ(), isolatedEnv+"=1")
	out, err := test.CombinedOutput()

	t.Logf("%s", out)
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("the test did not pass in its own network: %v", err)
	}
	return false
}
