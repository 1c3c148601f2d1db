package check

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// LimitFileSize lets no write of this process go beyond an offset, as on a disk that fills up. It returns the repair.
func LimitFileSize(t *testing.T, size int64) (makeRoom func()) {
	t.Helper()
	var usual syscall.Rlimit

	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &usual); err != nil {
		t.Fatal(err)
	}

	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: uint64(size), Max: usual.Max}); err != nil { //nolint:gosec // a size
		t.Fatal(err)
	}

	return func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &usual); err != nil {
			t.Fatal(err)
		}
	}
}

// InOwnProcess runs the test again in a new process, and reports whether this is that one. A limit on files would
// otherwise also hit the log that `go test` keeps for its cache.
func InOwnProcess(t *testing.T) bool {
	t.Helper()
	const variable = "BIZRA_TEST_OWN_PROCESS"
	if os.Getenv(variable) != "" {
		return true
	}

	again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$") //nolint:gosec // this test
	again.Env = append(os.Environ(), variable+"=1")
	if out, err := again.CombinedOutput(); err != nil {
		t.Errorf("in its own process, the test ends with %v:\n%s", err, out)
	}
	return false
}
