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

func TestAnEndedStandingApprovalFreesItsPlace(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1, fsmtest.Rules))
	r.owned("alice", "acme", false)
	operator := r.fed.Operator("a", r.now)
	grants := func(call int) *pci.Envelope {
		return operator.Sign(action.ApprovalGrant, standingApproval("alice", call, "edits"), "")
	}

	var proofs []*pci.Envelope
	for call := range approvals.StandingMax {
		proofs = append(proofs, grants(call))
	}
	r.submit(proofs...)
	r.refuses(grants(approvals.StandingMax), "approval-limit-reached")

	r.want(pci.Success, operator.Sign(action.ApprovalEnd, inMarket("agent_id", "alice", "call", callID(0)), ""))
	r.want(pci.Success, grants(approvals.StandingMax))
}

func TestAStepCanRequestApprovalForAMemory(t *testing.T) {
	s := newShop(t, byFinance)
	call := (&memory.Store{Scope: "person", Text: textSum("x")}).Call()
	request := requestOf(1)
	request["sha256"] = call
	step := s.calls("one", "memory", "request", request, "effects", asMembers(memory.Effects("person")))
	s.refuses(step, outcome.ReasonApprovalNeeded)

	s.accepted(s.approves("fay", s.onlyRequest()))
	s.accepted(s.signs("one", action.MemoryStore, note("person", "x", "approval", call)))
}

func (s shop) onlyRequest() *approvals.Request {
	s.t.Helper()
	all := s.inbox(approvals.RequestFilter{})
	if len(all) != 1 {
		s.t.Fatalf("the inbox has %+v, want one request", all)
	}
	return &all[0]
}

func TestApprovalsThatNeedNotNameTheirRequest(t *testing.T) {
	t.Run("the rule names no approver", func(t *testing.T) {
		s := newShop(t, byAnybody)
		s.accepted(s.approves("boss", s.waits(1), "request", 0), s.runs("two", 1))
	})

	t.Run("the id of a memory binds all of it", func(t *testing.T) {
		s := newShop(t, byFinance)
		s.refuses(s.signs("one", action.MemoryStore, note("person", "x")), outcome.ReasonApprovalNeeded)
		s.accepted(s.approves("fay", s.onlyRequest(), "request", 0))
	})
}

func TestADeadlineOrANamedApproverNeedsARequest(t *testing.T) {
	for _, term := range []string{"within: 5m", "by: owner"} {
		t.Run(term, func(t *testing.T) {
			s := newShop(t, fmt.Sprintf("- {name: payment, ask: {tool: refund}, %s}", term))
			asked := s.waits(1)
			s.accepted(s.ends("one", asked), s.approves("boss", asked, "request", 0))
			s.refuses(s.runs("two", 1), "approval-differs")
		})
	}
}

func TestAReusableApprovalEndsWhenTheRuleNamesATeam(t *testing.T) {
	s := newShop(t, "  []")
	s.accepted(s.setsRules(byAnybody))
	s.accepted(s.approves("boss", s.waits(1), "once", false), s.runs("two", 1))
	s.accepted(s.setsRules("- {name: payment, ask: {tool: refund}, by: 'team:finance'}"))
	s.refuses(s.runs("two", 1), "approval-expired")
}

func TestARuleOnTrialDemandsNoApprover(t *testing.T) {
	s := newShop(t, byAnybody)
	s.accepted(s.setsRules(byFinance))
	asked := s.waits(1)
	s.refuses(s.approves("boss", asked), notDemanded)

	s.accepted(s.setsRules("- {name: large, ask: {tool: refund}, by: 'team:finance', trial: true}"))
	s.accepted(s.approves("boss", asked), s.runs("two", 1))
}

func TestAnApproverCanNarrowAnApprovalToOneUse(t *testing.T) {
	s := newShop(t, byAnybody)
	asked := s.waits(1)
	s.accepted(s.approves("boss", asked, "once", false), s.approves("boss", asked), s.runs("two", 1))
	s.refuses(s.runs("two", 1), "approval-spent")
}

func TestARequestIsPendingAgainWhenItsApprovalIsDeleted(t *testing.T) {
	s := newShop(t, byFinance)
	s.accepted(s.approves("fay", s.waits(1)), s.setsTeams("fay"))
	s.accepted(s.approves("lea", s.waits(2))) // deletes the void approval
	s.wantState(1, outcome.RequestPending)
}

func TestSettingTheClockBackApprovesNoRequest(t *testing.T) {
	s := newShop(t, byAnybody)
	replaced := s.waits(1)
	s.accepted(s.approves("boss", replaced, "until", s.now+minute), s.approves("boss", s.waits(2), "until", s.now+minute))

	// Both approvals have expired. The new one is for the same call, but not for its request.
	s.now += minute
	s.accepted(s.approves("boss", replaced, "request", 0))

	s.now -= minute
	s.wantState(1, outcome.RequestPending)
	s.wantState(2, "")
}

func TestANewRequestDeletesThoseThatHaveEnded(t *testing.T) {
	s := newShop(t, byAnybody)
	s.accepted(s.approves("boss", s.waits(1), "until", s.now+1))
	s.now++
	s.waits(2)
	if got := len(s.records("Srequest/")); got != 1 {
		t.Errorf("the state has %d requests, want only the new one", got)
	}
}
