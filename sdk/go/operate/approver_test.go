package operate

import (
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func confirmedCall() *PendingCall {
	return &PendingCall{Request: wire.Request{State: outcome.RequestPending, Entry: 7}}
}

func TestCheck_RejectsCallForAnotherKey(t *testing.T) {
	call := confirmedCall()
	check.NoError(t, call.Check(ApproveOnce))

	call.NeedsOtherKey = true
	wantError(t, call.Check(ApproveOnce), "you cannot approve this call")
}

func TestNeeds_NamesEachTeamOnce(t *testing.T) {
	call := confirmedCall()
	call.Missing = []string{"team:finance", "team:cfo", "team:finance"}
	check.Equal(t, call.Needs(), "team cfo and 2 members of team finance")
}

func TestCheck_ApprovesPaymentOnlyOnce(t *testing.T) {
	call := confirmedCall()
	check.NoError(t, call.Check(ApproveFor))

	call.Effects = []effect.Effect{{Does: "send", What: effect.Money}}
	check.NoError(t, call.Check(ApproveOnce))
	wantError(t, call.Check(ApproveFor), "single-use")
	wantError(t, call.Check(ApproveAlways), "single-use")
}

func TestDecide_RequiresEntryOfRequest(t *testing.T) {
	call := confirmedCall()
	decide := func() error { return new(Approver).Decide(t.Context(), call, Decision{Choice: ApproveOnce}, nil) }

	// An approver without a key fails only after all checks of the call.
	check.ErrorIs(t, decide(), ErrNoApproverKey)

	call.Entry = 0
	wantError(t, decide(), "has not received this call yet")
}

func TestFillRevealedFields_RequiresSameRequest(t *testing.T) {
	approver := &Approver{}
	approver.revealed.Store(&[]wire.Request{{Call: "a", Entry: 7, Text: "revealed"}})

	for name, c := range map[string]struct {
		request wire.Request
		want    string
	}{
		"the same request": {wire.Request{Call: "a", Entry: 7, Hidden: true}, "revealed"},
		"another entry":    {wire.Request{Call: "a", Entry: 8, Hidden: true}, ""},
		"another call":     {wire.Request{Call: "b", Entry: 7, Hidden: true}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			approver.fillRevealedFields(&c.request)
			check.Equal(t, c.request.Text, c.want)
		})
	}
}

func TestAddCallsForOthers_MarksOnlyUnlistedCalls(t *testing.T) {
	own := PendingCall{Request: wire.Request{Entry: 7}}
	other := PendingCall{Request: wire.Request{Entry: 8}}
	list := PendingCalls{Calls: []PendingCall{own}}

	list.addCallsForOthers(PendingCalls{Calls: []PendingCall{own, other}})

	other.NeedsOtherKey = true
	check.Equal(t, list.Calls, []PendingCall{own, other})
}
