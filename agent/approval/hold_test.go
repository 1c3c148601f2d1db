package approval_test

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

// TestInquiry_DeniesCallTooLongToApprove makes a call that needs an approval but is too long to read.
func TestInquiry_DeniesCallTooLongToApprove(t *testing.T) {
	h := governtest.NewHome(t)
	command := governtest.AskedCommand + " #" + strings.Repeat("x", 5<<20)
	response := governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", command))
	check.Equal(t, response.Decision(), "deny")
	wantContains(t, response.Reason(), "Split this call")

	if err := homefile.WriteDurably(h.Approvals().PendingPath("kkkk"), []byte(`{"id":7}`)); err != nil {
		t.Fatal(err)
	}

	governtest.MustHold(t, h, governtest.BashBefore("s1", "t2", governtest.AskedCommand))
	if all := h.Approvals().PendingCalls(); len(all) != 1 {
		t.Errorf("%d calls wait, want 1", len(all))
	}
}

func TestResolve_SpendsOnlyApprovedRequest(t *testing.T) {
	for name, c := range map[string]struct {
		state                    outcome.RequestState
		isCheckOnly, isWithdrawn bool
		want                     effect.Verdict
		isHeld                   bool
	}{
		"approved":          {state: outcome.RequestApproved, want: effect.Allow},
		"only a check":      {state: outcome.RequestApproved, isCheckOnly: true, want: effect.Deny, isHeld: true},
		"withdrawn offline": {state: outcome.RequestApproved, isWithdrawn: true, want: effect.Deny, isHeld: true},
		"rejected":          {state: outcome.RequestRejected, want: effect.Deny},
		"expired":           {state: outcome.RequestExpired, want: effect.Deny},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			region.setRequest(c.state)
			call := governtest.BashCall(t, governtest.AskedCommand)
			call.CheckOnly = c.isCheckOnly
			id := newRequest(t, h, call).Call
			governtest.UpdateStore(t, h, func(tx *store.Tx) {
				tx.PutRequestNote(id, store.RequestNote{Withdrawn: c.isWithdrawn})
			})

			_, inquiry := governtest.NewInquiry(t, h, call)
			response, err := inquiry.Resolve(t.Context())
			check.NoError(t, err)
			check.Equal(t, response.Verdict, c.want)
			check.Equal(t, response.Approval != "", c.isHeld)
		})
	}
}

func TestResolve_SendsRejectedRequestAgainAfterDelay(t *testing.T) {
	for age, isHeld := range map[time.Duration]bool{-15 * time.Second: false, time.Minute: true} {
		t.Run(age.String(), func(t *testing.T) {
			h, _ := newHomeWithRegion(t)
			call := governtest.BashCall(t, governtest.AskedCommand)
			id := newRequest(t, h, call).Call
			governtest.UpdateStore(t, h, func(tx *store.Tx) {
				tx.PutRequestNote(id, store.RequestNote{Refusal: "too many requests", At: time.Now().Add(-age)})
			})

			_, inquiry := governtest.NewInquiry(t, h, call)
			response, err := inquiry.Resolve(t.Context())
			check.NoError(t, err)
			check.Equal(t, response.Approval != "", isHeld)
		})
	}
}

func TestResolve_HoldsUnderFirstAgentNameUnlessRuleTellsAgentsApart(t *testing.T) {
	for name, who := range map[string][]string{"any agent": nil, "named agents": {"*"}} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			call := governtest.BashCall(t, governtest.AskedCommand)
			first, inquiry := governtest.NewInquiry(t, h, call)
			_, err := inquiry.Resolve(t.Context())
			check.NoError(t, err)
			governtest.UpdateStore(t, h, func(tx *store.Tx) { first.Awaits.Queue(tx, first.Pending.Data) })

			region.setRequest(outcome.RequestPending)
			call.Agent = "other"
			second, inquiry := governtest.NewInquiry(t, h, call)
			second.Ruling.ApprovalRules = []*effect.Rule{{Decision: effect.Ask, Match: effect.Match{Who: who}}}
			_, err = inquiry.Resolve(t.Context())
			check.NoError(t, err)
			check.Equal(t, second.Line.Awaits == first.Line.Awaits, who == nil)
		})
	}
}

func TestEndBreakerRequest_EndsOnlyRecentRequest(t *testing.T) {
	for age, wantEnds := range map[time.Duration]int{time.Minute: 1, 1000 * time.Hour: 0} {
		t.Run(age.String(), func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			region.setRequest(outcome.RequestPending)
			call := governtest.BashCall(t, "make")
			id := newRequest(t, h, call).Call
			governtest.UpdateStore(t, h, func(tx *store.Tx) {
				tx.PutRequestNote(id, store.RequestNote{Record: "first attempt"})
				tx.PutResponse("breaker wait", store.Response{Summary: store.FormatTime(time.Now().Add(-age))})
			})

			_, inquiry := governtest.NewInquiry(t, h, call)
			inquiry.EndBreakerRequest(t.Context())
			check.Equal(t, region.read().ends, wantEnds)
		})
	}
}
