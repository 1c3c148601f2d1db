package integration_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/test/kit/check"
)

// TestGateway_ResultSkipsOverdueCallWithSameID has a model that reuses its IDs, and a client that repeats a request.
func TestGateway_ResultSkipsOverdueCallWithSameID(t *testing.T) {
	check.E2E(t)

	h := newManualHome(t, startRegion(t).URL)
	pass := func(command string) *policy.Call {
		c := governtest.ListCall(t)
		c.ID, c.Event = "call_0", policy.EventGateway
		c.Input, _ = policy.ParseInput(fmt.Appendf(nil, `{"command":%q}`, command))
		h.Before(t.Context(), c)
		return c
	}

	c := pass("touch never") // the application never runs it
	check.NoError(t, h.End(t.Context(), record.Session{Agent: c.Agent, ID: c.Session}))
	pass("touch ran")
	for range 2 {
		reported := policy.Call{Agent: c.Agent, Session: c.Session, ID: c.ID, Dir: c.Dir, Event: c.Event}
		check.NoError(t, h.AfterGatewayCall(t.Context(), reported, govern.Result{Output: []byte("ok")}))
	}

	var got []string
	for _, line := range governtest.LogLines(t, h) {
		got = append(got, line.Command+": "+line.Result)
	}
	check.Equal(t, got, []string{"touch never: ", "touch ran: done"})
}
