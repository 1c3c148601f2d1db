package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestApprovalLimit_EndedStandingApprovalFreesSlot(t *testing.T) {
	r := New(t, fsmtest.New(1, 1, fsmtest.Rules))
	r.RegisterOwnedAgent("alice", "acme", false)
	operator := r.Fed.Operator("a", r.Now)
	grantProof := func(call int) *pci.Envelope {
		return operator.Sign(action.ApprovalGrant, StandingApprovalData("alice", call, "edits"), "")
	}

	var proofs []*pci.Envelope
	for call := range approvals.StandingMax {
		proofs = append(proofs, grantProof(call))
	}
	r.Submit(proofs...)
	r.MustDeny(grantProof(approvals.StandingMax), "approval-limit-reached")

	r.SubmitExpect(pci.Success, operator.Sign(action.ApprovalEnd, RegionData("agent_id", "alice", "call", CallID(0)), ""))
	r.SubmitExpect(pci.Success, grantProof(approvals.StandingMax))
}

func TestRequest_ForMemoryCanComeFromStep(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	call := (&memory.Store{Scope: "person", Text: AttachmentSum("x")}).Call()
	request := RefundRequestData(1)
	request["sha256"] = call
	step := r.CallProof("one", "memory", "request", request, "effects", EffectsData(memory.Effects("person")))
	r.MustDeny(step, outcome.ReasonApprovalNeeded)

	r.MustAccept(r.ApproveProof("fay", onlyRequest(r)))
	r.MustAccept(r.ProofBy("one", action.MemoryStore, MemoryData("person", "x", "approval", call)))
}

func onlyRequest(r RefundRig) *approvals.Request {
	r.T.Helper()
	all := r.ListRequests(approvals.RequestFilter{})
	if len(all) != 1 {
		r.T.Fatalf("the inbox has %+v, want one request", all)
	}
	return &all[0]
}

func TestGrant_MayOmitRequest(t *testing.T) {
	t.Run("the rule names no approver", func(t *testing.T) {
		r := NewRefundRig(t, AnyApproverRule)
		r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "request", 0), r.ApprovedRefundProof("two", 1))
	})

	t.Run("the id of a memory binds all of it", func(t *testing.T) {
		r := NewRefundRig(t, FinanceApproverRule)
		r.MustDeny(r.ProofBy("one", action.MemoryStore, MemoryData("person", "x")), outcome.ReasonApprovalNeeded)
		r.MustAccept(r.ApproveProof("fay", onlyRequest(r), "request", 0))
	})
}

func TestGrant_DeadlineOrNamedApproverRequiresRequest(t *testing.T) {
	for _, term := range []string{"within: 5m", "by: owner"} {
		t.Run(term, func(t *testing.T) {
			r := NewRefundRig(t, fmt.Sprintf("- {name: payment, ask: {tool: refund}, %s}", term))
			asked := r.RequestApproval(1)
			r.MustAccept(r.EndApprovalProof("one", asked), r.ApproveProof("boss", asked, "request", 0))
			r.MustDeny(r.ApprovedRefundProof("two", 1), "approval-differs")
		})
	}
}

func TestApproval_ReusableEndsWhenRuleNamesTeam(t *testing.T) {
	r := NewRefundRig(t, "  []")
	r.MustAccept(r.SetRulesProof(AnyApproverRule))
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "once", false), r.ApprovedRefundProof("two", 1))
	r.MustAccept(r.SetRulesProof("- {name: payment, ask: {tool: refund}, by: 'team:finance'}"))
	r.MustDeny(r.ApprovedRefundProof("two", 1), "approval-expired")
}

func TestApprover_IsNotRequiredByTrialRule(t *testing.T) {
	r := NewRefundRig(t, AnyApproverRule)
	r.MustAccept(r.SetRulesProof(FinanceApproverRule))
	asked := r.RequestApproval(1)
	r.MustDeny(r.ApproveProof("boss", asked), reasonNotDemanded)

	r.MustAccept(r.SetRulesProof("- {name: large, ask: {tool: refund}, by: 'team:finance', trial: true}"))
	r.MustAccept(r.ApproveProof("boss", asked), r.ApprovedRefundProof("two", 1))
}

func TestGrant_SingleUseReplacesReusable(t *testing.T) {
	r := NewRefundRig(t, AnyApproverRule)
	asked := r.RequestApproval(1)
	r.MustAccept(r.ApproveProof("boss", asked, "once", false), r.ApproveProof("boss", asked), r.ApprovedRefundProof("two", 1))
	r.MustDeny(r.ApprovedRefundProof("two", 1), "approval-spent")
}

func TestRequest_IsPendingAgainAfterApprovalIsDeleted(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	r.MustAccept(r.ApproveProof("fay", r.RequestApproval(1)), r.SetTeamsProof("fay"))
	r.MustAccept(r.ApproveProof("lea", r.RequestApproval(2))) // deletes the void approval
	r.WantRequestState(1, outcome.RequestPending)
}

func TestRequest_IsNotApprovedBySettingClockBack(t *testing.T) {
	r := NewRefundRig(t, AnyApproverRule)
	replaced := r.RequestApproval(1)
	r.MustAccept(r.ApproveProof("boss", replaced, "until", r.Now+Minute), r.ApproveProof("boss", r.RequestApproval(2), "until", r.Now+Minute))

	// Both approvals have expired. The new one is for the same call, but not for its request.
	r.Now += Minute
	r.MustAccept(r.ApproveProof("boss", replaced, "request", 0))

	r.Now -= Minute
	r.WantRequestState(1, outcome.RequestPending)
	r.WantRequestState(2, "")
}

func TestRequest_DeletesEndedRequests(t *testing.T) {
	r := NewRefundRig(t, AnyApproverRule)
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "until", r.Now+1))
	r.Now++
	r.RequestApproval(2)
	if got := len(r.Records("Srequest/")); got != 1 {
		t.Errorf("the state has %d requests, want only the new one", got)
	}
}
