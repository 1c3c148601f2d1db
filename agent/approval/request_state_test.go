package approval_test

import (
	"context"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/test/kit/check"
)

// The agent's ID comes from a file that an agent may have written.
func TestManager_LoadsNoKeyOutsideKeyDirectory(t *testing.T) {
	h := governtest.NewHome(t)
	for _, agentID := range []string{"../approver", "nested/bot", ".."} {
		t.Run(agentID, func(t *testing.T) {
			forged := &approval.Request{ID: strings.Repeat("ab", 32), AgentID: agentID}
			_, err := h.Approvals().State(t.Context(), forged)
			wantContains(t, err, "not found on this machine")
			wantContains(t, h.Approvals().EndRequest(t.Context(), forged), "not found on this machine")
			check.Equal(t, homefile.IsMissing(h.ApproverPath()), true)
		})
	}
}

func TestManager_AssumesRequestIsPendingIfRegionDoesNotRespond(t *testing.T) {
	check.E2E(t)
	h := governtest.NewOfflineHome(t)
	request := governtest.MustHold(t, h, governtest.BashBefore("s", "t", governtest.AskedCommand))
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	if got := h.Approvals().CountPending(ended); got != 1 {
		t.Errorf("%d calls are pending, want 1", got)
	}
	check.ErrorIs(t, h.Approvals().EndRequest(ended, request), context.Canceled)
}
