package patterns_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestPatterns_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestElevate,
		TestChildReport_ReplacesPreviousOncePerInterval,
	)
}
