package approvals_test

import (
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
)

// onlyRequest returns the region's only approval request.
func onlyRequest(r fsmrig.RefundRig) *approvals.Request {
	r.T.Helper()
	all := r.ListRequests(approvals.RequestFilter{})
	if len(all) != 1 {
		r.T.Fatalf("the inbox has %+v, want one request", all)
	}
	return &all[0]
}

// submitApprovedCall submits a step that names the approval CallID(1), in a new session.
func submitApprovedCall(r *fsmrig.Rig, agent *fsmtest.Sender, effects ...effect.Effect) fsm.Receipt {
	r.T.Helper()
	id := fmt.Sprint("s", r.Index)
	head := r.OpenAndAdvanceSession(agent, id, "active").Head
	step := agent.Sign("session.transition", fsmrig.CallData(id, effects, "approval", fsmrig.CallID(1)), head)

	return r.Submit(step)[0]
}

const (
	legalApproverRule = "- {name: risky, ask: {tool: refund}, by: 'team:legal'}\n"

	reasonNotDemanded = "approver-not-demanded"
)

// advanceDays lets days pass, with a certificate and an entry on each, so that the horizon advances and sweepers run.
func advanceDays(r fsmrig.RefundRig, days int) {
	r.T.Helper()
	for range days {
		r.SealAndCertify()
		r.Now += fsmrig.Day
		r.RegisterAgent(fmt.Sprint("agent-", r.Index))
	}
}
