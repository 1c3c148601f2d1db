package approval

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
)

func TestApprovedCalls_AreBounded(t *testing.T) {
	var approved approvedCalls
	for range approvedMax + 1 {
		approved.add(&policy.Call{}, "", "")
	}

	if len(approved.calls) != approvedMax {
		t.Errorf("%d approved calls are remembered, want %d", len(approved.calls), approvedMax)
	}
}
