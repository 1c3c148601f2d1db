package approval_test

import (
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// resolve returns the gate's verdict about a call, and stores nothing.
func resolve(t *testing.T, h *governtest.Home, call *policy.Call) effect.Verdict {
	t.Helper()
	_, inquiry := governtest.NewInquiry(t, h, call)
	response, err := inquiry.Resolve(t.Context())
	check.NoError(t, err)
	return response.Verdict
}

func TestDuplicateAttempt_MustBeSameCall(t *testing.T) {
	h, region := newHomeWithRegion(t)
	call := governtest.BashCall(t, governtest.AskedCommand)
	region.runApproved(t, h, call)
	check.Equal(t, resolve(t, h, call), effect.Allow)

	for name, change := range map[string]func(*policy.Call){
		"agent":     func(c *policy.Call) { c.Agent = "other" },
		"session":   func(c *policy.Call) { c.Session = "other" },
		"ID":        func(c *policy.Call) { c.ID = "other" },
		"directory": func(c *policy.Call) { c.Dir = "/home/ada/other" },
	} {
		t.Run(name, func(t *testing.T) {
			other := *call
			change(&other)
			check.Equal(t, resolve(t, h, &other), effect.Deny)
		})
	}
	check.Equal(t, region.read().spends, 1)
}

func TestDuplicateAttempt_IsSecondRunWithoutIDOrAtGateway(t *testing.T) {
	for name, change := range map[string]func(*policy.Call){
		"no ID":   func(c *policy.Call) { c.ID = "" },
		"gateway": func(c *policy.Call) { c.Event = policy.EventGateway },
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			call := governtest.BashCall(t, governtest.AskedCommand)
			change(call)
			region.runApproved(t, h, call)
			check.Equal(t, resolve(t, h, call), effect.Deny)
		})
	}
}

func TestDuplicateAttempt_EndsWithResultInAnotherProcess(t *testing.T) {
	h, region := newHomeWithRegion(t)
	call := governtest.BashCall(t, governtest.AskedCommand)
	region.runApproved(t, h, call)
	check.Equal(t, resolve(t, h, call), effect.Allow)

	check.NoError(t, governtest.Reopen(t, h).After(t.Context(), call, govern.Result{}))
	check.Equal(t, resolve(t, h, call), effect.Deny)
}
