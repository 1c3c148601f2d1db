package approval

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
)

func TestRunningCalls_AreBounded(t *testing.T) {
	var approved runningCalls
	for range runningCallsMax + 1 {
		approved.add(&policy.Call{}, "", "")
	}

	if len(approved.calls) != runningCallsMax {
		t.Errorf("%d approved calls are remembered, want %d", len(approved.calls), runningCallsMax)
	}
}
