package approval_test

import (
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSubmitAhead_RequiresReceiptThatConfirmsApproval(t *testing.T) {
	for name, c := range map[string]struct {
		kind, rejection string
		want            effect.Verdict
	}{
		"confirmed":                 {outcome.ApprovalSigned, "", effect.Allow},
		"spent by another instance": {outcome.ApprovalSigned, outcome.ReasonApprovalSpent, effect.Deny},
		"accepted without approval": {"", "", effect.Deny},
		"another kind of approval":  {outcome.ApprovalStanding, "", effect.Deny},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			region.setRequest(outcome.RequestApproved)
			region.update(func(s *regionState) { s.approvalKind, s.rejection = c.kind, c.rejection })

			_, inquiry := governtest.NewInquiry(t, h, governtest.BashCall(t, governtest.AskedCommand))
			response, err := inquiry.Resolve(t.Context())
			check.NoError(t, err)
			check.Equal(t, response.Verdict, c.want)
			check.Equal(t, region.read().spends, 1)
		})
	}
}

func TestSubmitAhead_BindsInputToRequest(t *testing.T) {
	for name, c := range map[string]struct {
		command string
		state   outcome.RequestState
		repeat  *effect.Rule
	}{
		"signed approval": {command: governtest.AskedCommand, state: outcome.RequestApproved},
		"idempotency key": {command: "make", repeat: &effect.Rule{Name: "repeat", Decision: effect.Ask}},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			region.setRequest(c.state)
			att, inquiry := governtest.NewInquiry(t, h, governtest.BashCall(t, c.command))
			att.Call.Key, att.Ruling.Repeat = "order 1", c.repeat
			att.Ruling.Sent.Input = att.Call.Input.Canonical()

			request := h.Approvals().NewRequest(att)
			request.AgentID = att.Pending.Agent
			h.Approvals().Identify(request)
			var want outbox.StepData
			request.Bind(&want)

			response, err := inquiry.Resolve(t.Context())
			check.NoError(t, err)
			check.Equal(t, response.Verdict, effect.Allow)
			check.Equal(t, region.read().lastData.At("input").Canonical(), parseJSON(string(want.Input)).Canonical())
		})
	}
}
