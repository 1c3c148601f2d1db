package approvals_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// The latest approvals are kept. A spent one is dropped before an unused one.
func TestApprovalLimit_EvictsSpentThenOldest(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
	for i := range approvals.PerAccountMax {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", i, r.Now+fsmrig.Day, true), ""))
	}

	r.SubmitExpect(pci.Success, fsmrig.DiscardEditsProof(alice, "s", r.OpenAndAdvanceSession(alice, "s", "active").Head, fsmrig.CallID(3)))
	for i, gone := range []int{3, 0, 1} {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 100+i, r.Now+fsmrig.Day, true), ""))
		list, err := r.View().Approvals().List("alice")
		if err != nil || len(list) != approvals.PerAccountMax || slices.ContainsFunc(list, func(p approvals.Approval) bool { return fmt.Sprintf("%x", p.Call) == fsmrig.CallID(gone) }) {
			t.Fatalf("grant %d leaves %d approvals, call %d among them, or %v; want %d without it",
				i, len(list), gone, err, approvals.PerAccountMax)
		}
	}
}

func TestApprovalLimit_NeverEvictsApprovalOfRequest(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	const calls = int64(approvals.PerAccountMax + 2)
	for amount := range calls {
		r.MustAccept(r.ApproveProof("fay", r.RequestApproval(amount)))
	}
	for amount := range calls {
		r.MustAccept(r.ApprovedRefundProof("two", amount))
	}

	r.MustAccept(r.ApproveProof("fay", r.RequestApproval(calls)))
	if list, err := r.View().Approvals().List(r.AgentByLabel("two").ID); err != nil || len(list) != approvals.PerAccountMax {
		t.Errorf("the state keeps %d approvals, %v; want %d", len(list), err, approvals.PerAccountMax)
	}
}

func TestApprovalLimit_CountsStandingApprovalsSeparately(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	for i := range approvals.StandingMax {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.StandingApprovalData("alice", i, "edits"), ""))
	}

	fsmrig.WantReason(t, r.SubmitExpect(pci.RejectInvariantFailed, boss.Sign("approval.grant", fsmrig.StandingApprovalData("alice", 99, "edits"), "")), "approval-limit-reached")
	for i := range approvals.PerAccountMax + 1 {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 100+i, r.Now+fsmrig.Minute, true), ""))
	}

	list, err := r.View().Approvals().List("alice")
	if err != nil || len(list) != approvals.StandingMax+approvals.PerAccountMax || list[0].Rule != "edits" || list[approvals.StandingMax-1].Rule != "edits" {
		t.Errorf("alice has %d approvals (%v), want all standing ones and %d others", len(list), err, approvals.PerAccountMax)
	}
}

func TestApprovalLimit_EndedStandingApprovalFreesSlot(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1, fsmtest.Rules))
	r.RegisterOwnedAgent("alice", "acme", false)
	operator := r.Fed.Operator("a", r.Now)
	grantProof := func(call int) *pci.Envelope {
		return operator.Sign(action.ApprovalGrant, fsmrig.StandingApprovalData("alice", call, "edits"), "")
	}

	var proofs []*pci.Envelope
	for call := range approvals.StandingMax {
		proofs = append(proofs, grantProof(call))
	}
	r.Submit(proofs...)
	r.MustDeny(grantProof(approvals.StandingMax), "approval-limit-reached")

	r.SubmitExpect(pci.Success, operator.Sign(action.ApprovalEnd, fsmrig.RegionData("agent_id", "alice", "call", fsmrig.CallID(0)), ""))
	r.SubmitExpect(pci.Success, grantProof(approvals.StandingMax))
}

// TestApproval_ExpiresByLeaderClock: an approval ends when its approver said, though log time is ahead. A clock that is
// set back does not prolong it.
func TestApproval_ExpiresByLeaderClock(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
	right := r.Now
	r.SetClocks(right+fsmrig.Hour, alice, boss)
	r.SubmitExpect(pci.Success, alice.Sign("session.open", fsmrig.OpenData("ahead"), ""))
	r.SetClocks(right, alice, boss)
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 1, right+10*fsmrig.Minute, false), ""))
	step := func(id string, code pci.Code) {
		t.Helper()
		r.SubmitExpect(code, fsmrig.DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, fsmrig.CallID(1)))
	}
	step("at-once", pci.Success)
	r.SetClocks(right+9*fsmrig.Minute, alice)
	step("in-time", pci.Success)
	r.SetClocks(right+10*fsmrig.Minute, alice)
	step("late", pci.RejectFateViolation)
	r.SetClocks(right+3*fsmrig.Hour, alice) // log time has caught up
	r.SubmitExpect(pci.Success, alice.Sign("session.open", fsmrig.OpenData("later"), ""))
	r.SetClocks(right+fsmrig.Minute, alice)
	step("late-by-a-clock-that-was-set-back", pci.RejectFateViolation)
	r.MustPassFsck()
}
