package proc_test

import (
	"os"
	"testing"

	"github.com/bizra/bizra/test/kit/proc"

	"github.com/bizra/bizra/test/kit/check"
)

func TestCPUMicros(t *testing.T) {
	check.E2E(t)
	check.Eventually(t, check.Patience, "this process has used CPU time", func() bool {
		for range 100 {
			check.Must(proc.CPUMicros(os.Getpid()))
		}
		return check.Must(proc.CPUMicros(os.Getpid())) > 0
	})
	if micros, err := proc.CPUMicros(os.Getpid(), -1); err == nil || micros != 0 {
		t.Errorf("with a missing process: %v, %v; want an error and no partial sum", micros, err)
	}
}
