package approval

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/test/kit/check"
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

func TestRunningCalls_FindsOnlyEqualCall(t *testing.T) {
	var running runningCalls
	running.add(&policy.Call{Agent: "a", Session: "s", ID: "1"}, "digest", "record")

	check.Equal(t, running.find(&policy.Call{Agent: "a", Session: "s", ID: "1"}, "digest"), "record")
	check.Equal(t, running.find(&policy.Call{Agent: "b", Session: "s", ID: "1"}, "digest"), "")
	check.Equal(t, running.find(&policy.Call{Agent: "a", Session: "s", ID: "2"}, "digest"), "")
}
