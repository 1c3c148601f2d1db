package approvals_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestGrant_SingleUseReplacesReusable(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
	asked := r.RequestApproval(1)
	r.MustAccept(r.ApproveProof("boss", asked, "once", false), r.ApproveProof("boss", asked), r.ApprovedRefundProof("two", 1))
	r.MustDeny(r.ApprovedRefundProof("two", 1), "approval-spent")
}

func TestGrant_MayOmitRequest(t *testing.T) {
	t.Run("the rule names no approver", func(t *testing.T) {
		r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
		r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "request", 0), r.ApprovedRefundProof("two", 1))
	})

	t.Run("the id of a memory binds all of it", func(t *testing.T) {
		r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
		r.MustDeny(r.ProofBy("one", action.MemoryStore, fsmrig.MemoryData("person", "x")), outcome.ReasonApprovalNeeded)
		r.MustAccept(r.ApproveProof("fay", onlyRequest(r), "request", 0))
	})
}

func TestGrant_DeadlineOrNamedApproverRequiresRequest(t *testing.T) {
	for _, term := range []string{"within: 5m", "by: owner"} {
		t.Run(term, func(t *testing.T) {
			r := fsmrig.NewRefundRig(t, fmt.Sprintf("- {name: payment, ask: {tool: refund}, %s}", term))
			asked := r.RequestApproval(1)
			r.MustAccept(r.EndApprovalProof("one", asked), r.ApproveProof("boss", asked, "request", 0))
			r.MustDeny(r.ApprovedRefundProof("two", 1), "approval-differs")
		})
	}
}

func TestEnd_SpendsApproval(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	bob := r.RegisterOwnedAgent("bob", "acme", false)
	other := r.RegisterOwnedAgent("other", "else", true)
	end := func(call int) map[string]any {
		return map[string]any{"region": "a", "agent_id": "alice", "call": fsmrig.CallID(call)}
	}
	sessions := 0
	use := func(code pci.Code, call int, reason string) {
		t.Helper()
		sessions++
		id := fmt.Sprint("s", sessions)
		step := fsmrig.DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, fsmrig.CallID(call))
		if rec := r.SubmitExpect(code, step); rec.Reason != reason {
			t.Errorf("step %d, with call %d, has the reason %q, want %q", sessions, call, rec.Reason, reason)
		}
	}
	for call := 1; call <= 3; call++ {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", call, r.Now+fsmrig.Day, call == 2), ""))
	}
	fsmrig.WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, bob.Sign("approval.end", end(1), "")), "no-approver")
	fsmrig.WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, other.Sign("approval.end", end(1), "")), "approves-another-owner")
	use(pci.Success, 1, "")

	for _, call := range []int{1, 1, 9} { // a repetition, and a call without an approval
		r.SubmitExpect(pci.Success, alice.Sign("approval.end", end(call), ""))
	}
	r.SubmitExpect(pci.Success, boss.Sign("approval.end", end(2), ""))
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 1, r.Now+fsmrig.Day, false), "")) // a late repetition of the grant
	use(pci.RejectFateViolation, 1, "approval-spent")
	use(pci.RejectFateViolation, 2, "approval-spent")
	use(pci.Success, 3, "")

	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 1, r.Now+fsmrig.Day+1, false), ""))
	use(pci.Success, 1, "")
	r.Operator().SignAndSubmit(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "boss"})
	use(pci.RejectFateViolation, 1, "approval-expired")
}

func TestEnd_RejectionIsFinalForOneDay(t *testing.T) {
	for _, signer := range []string{"fay", "boss", fsmrig.FirstOperator} {
		r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
		r.RegisterApprover("sam", "sam", "sales")
		asked := r.RequestApproval(900)
		r.MustDeny(r.EndApprovalProof("sam", asked), reasonNotDemanded)
		r.MustAccept(r.ApproveProof("lea", asked), r.EndApprovalProof(signer, asked))

		// A retry does not prolong it, and the agent cannot withdraw it.
		r.Now += fsmrig.Day - 1
		r.MustAccept(r.JoinProof("pods", grant.Agent, "one"), r.EndApprovalProof(signer, asked), r.EndApprovalProof("one", asked))
		changed := r.RefundProof("one", 1, "request", fsmrig.RefundRequestData(900))
		for _, proof := range []*pci.Envelope{r.RequestProof("one", 900), changed, r.ApprovedRefundProof("one", 900), r.ApproveProof("lea", asked)} {
			r.MustDeny(proof, outcome.ReasonRequestRejected)
		}
		if got := r.WantRequestState(900, outcome.RequestRejected); got.Reason != "no such order" {
			t.Errorf("the rejection by %s has the reason %q", signer, got.Reason)
		}

		r.Now++
		r.RequestApproval(900)
	}
}

func TestGrant_WithOtherBindingIsNotRetry(t *testing.T) {
	r := newPaymentRig(t, asksFinance)
	request := r.request(paymentOf("refund", 900), "held")
	r.approve(request)

	r.approve(request) // a retry
	r.MustDeny(r.ApproveProof("fay", request, "binding", fsmrig.CallID(7)), "request-differs")
}
