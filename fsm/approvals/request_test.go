package approvals_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRequest_ApprovedCallRunsOnceOnAnyInstance(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	asked := r.RequestApproval(900)
	if asked.Tool != "refund" || asked.Amounts["amount"] != 900*effect.AmountUnit || asked.UntilMillis != r.Now+fsmrig.Day {
		t.Errorf("the request is %+v, want a refund of 900 that waits for a day", asked)
	}

	// The call outlives the instance that requested approval, and a repeated request changes nothing.
	r.MustAccept(r.RevokeProof(r.AgentByLabel("one").ID), r.JoinProof("pods", grant.Agent, "three"))
	r.MustDeny(r.RequestProof("two", 900), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", asked))
	r.MustDeny(r.RequestProof("three", 900), outcome.ReasonApprovalNeeded)
	r.OpenMachine()
	r.WantRequestState(900, outcome.RequestApproved)

	r.InviteAndJoin(grant.Agent, "other")
	r.MustDeny(r.ApprovedRefundProof("other", 900), "approval-unknown")
	both := r.Submit(r.ApprovedRefundProof("two", 900), r.ApprovedRefundProof("three", 900))
	if !both[0].Accepted() || both[0].Ruling.Approver != "fay" || both[1].Reason != "approval-spent" {
		t.Fatalf("two instances got %q and %q, want one run with fay's approval", both[0].Message(), both[1].Message())
	}
	r.WantRequestState(900, "")

	// Neither a retry nor a late colleague decides about the next, equal call.
	r.MustDeny(r.RequestProof("two", 900), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", asked))
	r.MustDeny(r.ApproveProof("lea", asked), "request-unknown")
	r.MustDeny(r.EndApprovalProof("lea", asked), "request-unknown")
	r.MustDeny(r.ApprovedRefundProof("two", 900), "approval-spent")
	r.MustAccept(r.ApproveProof("fay", r.WantRequestState(900, outcome.RequestPending)), r.ApprovedRefundProof("two", 900))
}

func TestRequest_IsCreatedOnlyByRecordedHeldCall(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule+fsmrig.RefundLimitRule, func(d *federation.Document) {
		d.Constitution.Limits.StateMismatchesPerMinute = 60
	})
	r.MustDeny(r.RequestProof("one", 900), fsmrig.ReasonRuleDenies)
	r.WantRequestState(900, "")
	r.SubmitExpect(pci.RejectSchema, r.RefundProof("one", 1, "request", "a plain text"))

	// Waiting counts toward no limit, and a proof that gets no entry leaves no request.
	for range r.Fed.Document.Constitution.Limits.StateMismatchesPerMinute - 1 {
		r.MustDeny(r.RequestProof("one", 400), outcome.ReasonApprovalNeeded)
	}
	r.SubmitExpect(pci.RejectRateLimited, r.RequestProof("one", 1))
	r.WantRequestState(1, "")
}

func TestRequest_DoesNotLiftDenyRule(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.DenyMailRule))
	r.JoinInstances("one")
	r.MustDeny(r.CallProof("one", "mail", "request", fsmrig.RefundRequestData(1)), fsmrig.ReasonRuleDenies)
}

func TestRequest_Expires(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule+fsmrig.OwnerApproverRule)
	early := r.RequestApproval(1)
	late := r.RequestApproval(2)

	r.Now += 4 * fsmrig.Minute
	r.MustAccept(r.ApproveProof("boss", early))
	changed := r.MustDeny(r.RefundProof("one", 3, "request", fsmrig.RefundRequestData(2)), outcome.ReasonApprovalNeeded)
	if int64(changed.Ruling.Expires) != r.Now+fsmrig.Minute {
		t.Errorf("a changed request expires at %v, want in a minute, like the first", changed.Ruling.Expires)
	}

	r.Now += fsmrig.Minute
	r.WantRequestState(2, outcome.RequestExpired)
	r.MustDeny(r.ApproveProof("boss", late), outcome.ReasonRequestExpired)
	r.MustDeny(r.RequestProof("two", 2), outcome.ReasonRequestExpired)
	r.MustAccept(r.ApprovedRefundProof("two", 1))

	// An approval in advance would evade the deadline. One that nobody uses lets the call ask again.
	r.MustAccept(r.ApproveProof("boss", early, "request", 0))
	r.MustDeny(r.ApprovedRefundProof("two", 1), "approval-differs")
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "until", r.Now+1))
	r.Now++
	r.WantRequestState(1, "")
}

func TestRequest_IsPendingAgainAfterApprovalIsDeleted(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	r.MustAccept(r.ApproveProof("fay", r.RequestApproval(1)), r.SetTeamsProof("fay"))
	r.MustAccept(r.ApproveProof("lea", r.RequestApproval(2))) // deletes the void approval
	r.WantRequestState(1, outcome.RequestPending)
}

func TestRequest_IsNotApprovedBySettingClockBack(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
	replaced := r.RequestApproval(1)
	r.MustAccept(r.ApproveProof("boss", replaced, "until", r.Now+fsmrig.Minute), r.ApproveProof("boss", r.RequestApproval(2), "until", r.Now+fsmrig.Minute))

	// Both approvals have expired. The new one is for the same call, but not for its request.
	r.Now += fsmrig.Minute
	r.MustAccept(r.ApproveProof("boss", replaced, "request", 0))

	r.Now -= fsmrig.Minute
	r.WantRequestState(1, outcome.RequestPending)
	r.WantRequestState(2, "")
}

func TestRequest_DeletesEndedRequests(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "until", r.Now+1))
	r.Now++
	r.RequestApproval(2)
	if got := len(r.Records("Srequest/")); got != 1 {
		t.Errorf("the state has %d requests, want only the new one", got)
	}
}

func TestRequest_IsDeletedWithRevokedAccount(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	r.InviteAndJoin(grant.Agent, "single")
	r.MustDeny(r.RequestProof("single", 1), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", r.RequestApproval(900)), r.RevokeProof("pods"), r.RevokeProof(r.AgentByLabel("single").ID))
	if left := len(r.Records("Srequest/")) + len(r.Records("Sapproval/")); left != 0 {
		t.Errorf("%d records of revoked agents are left, want none", left)
	}
}

func TestRequest_ForMemoryIsApprovedByTeam(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	call := (&memory.Store{Scope: "person", Text: fsmrig.AttachmentSum("x")}).Call()
	r.MustDeny(r.ProofBy("one", action.MemoryStore, fsmrig.MemoryData("person", "x")), outcome.ReasonApprovalNeeded)
	waiting := r.ListRequests(approvals.RequestFilter{Call: call[:12]})
	if len(waiting) != 1 || waiting[0].Text != fsmrig.AttachmentSum("x") {
		t.Fatalf("the inbox has %+v, want the memory", waiting)
	}

	r.MustDeny(r.ApproveProof("boss", &waiting[0]), reasonNotDemanded)
	r.MustAccept(r.ApproveProof("fay", &waiting[0]))
	r.MustDeny(r.CallProof("one", "memory", "approval", call, "effects", fsmrig.EffectsData(waiting[0].Effects)), "approval-differs")
	r.MustAccept(r.ProofBy("two", action.MemoryStore, fsmrig.MemoryData("person", "x", "approval", call)))
}

func TestRequest_ForMemoryCanComeFromStep(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	call := (&memory.Store{Scope: "person", Text: fsmrig.AttachmentSum("x")}).Call()
	request := fsmrig.RefundRequestData(1)
	request["sha256"] = call
	step := r.CallProof("one", "memory", "request", request, "effects", fsmrig.EffectsData(memory.Effects("person")))
	r.MustDeny(step, outcome.ReasonApprovalNeeded)

	r.MustAccept(r.ApproveProof("fay", onlyRequest(r)))
	r.MustAccept(r.ProofBy("one", action.MemoryStore, fsmrig.MemoryData("person", "x", "approval", call)))
}

func TestRequestLimit_PerConversation(t *testing.T) {
	r := fsmrig.NewRefundRig(t, "- {name: own, ask: {tool: refund}, within: 1m}")
	amount := int64(0)
	requestProof := func(instance, digit string) *pci.Envelope {
		amount++
		return r.RefundProof(instance, amount, "request", fsmrig.RefundRequestData(amount), "conversation", strings.Repeat(digit, 32))
	}

	for range approvals.ConversationRequestsMax / approvals.ConversationOpenRequestsMax {
		for range approvals.ConversationOpenRequestsMax {
			r.MustDeny(requestProof("one", "a"), outcome.ReasonApprovalNeeded)
		}
		r.MustDeny(requestProof("two", "a"), outcome.ReasonRequestsFull)
		r.MustDeny(requestProof("two", "b"), outcome.ReasonApprovalNeeded)
		r.Now += fsmrig.Minute
	}

	// All of its requests have expired, but they are still kept.
	r.MustDeny(requestProof("one", "a"), outcome.ReasonRequestsFull)
	r.SubmitExpect(pci.RejectSchema, requestProof("one", "A"))

	for range approvals.ConversationOpenRequestsMax + 1 {
		amount++
		r.RequestApproval(amount)
	}
}

func TestRequestLimit_PerAccount(t *testing.T) {
	check.E2E(t)

	r := fsmrig.NewRefundRig(t, "- {name: own, ask: {tool: refund}, within: 10m}")
	amount := int64(0)
	advanceClock := func(millis int64) {
		r.Now += millis
		r.Submit(r.RenewProof("one"), r.JoinProof("pods", grant.Agent, "one")) // whichever its lease needs
	}

	for range approvals.RequestsMax / approvals.OpenRequestsMax {
		// A denied step leaves its session where it is, so one session serves all.
		session := fmt.Sprint("s", r.NonceCount)
		opened := r.SubmitExpect(pci.Success, r.OpenSessionProof("one"))
		sender := r.Fed.Agent(r.AgentByLabel("one").ID, r.Now)
		sender.Key = fsmtest.Key("one")

		for range approvals.OpenRequestsMax {
			r.Now += 1000 // denials are rate-limited
			amount++
			step := fsmtest.Transition(session, "computing", "tool", "refund", "request", fsmrig.RefundRequestData(amount))
			r.MustDeny(sender.Sign(action.SessionTransition, step, opened.Head, r.RefreshDraft), outcome.ReasonApprovalNeeded)
		}
		r.MustDeny(r.RequestProof("one", 0), outcome.ReasonRequestsFull)
		advanceClock(10 * fsmrig.Minute)
	}

	r.MustDeny(r.RequestProof("one", 0), outcome.ReasonRequestsFull)
	if got := len(r.ListRequests(approvals.RequestFilter{State: outcome.RequestExpired})); got != approvals.RequestsMax {
		t.Errorf("the pages have %d expired requests, want %d", got, approvals.RequestsMax)
	}

	advanceClock(fsmrig.Day)
	r.RequestApproval(0)
	if got := len(r.Records("Srequest/")); got != 1 {
		t.Errorf("a day later the state has %d requests, want only the new one", got)
	}
}

func TestRequest_EndsAtHorizonUnlessApproved(t *testing.T) {
	r := fsmrig.NewRefundRig(t, "- {name: slow, ask: {tool: refund}, within: 168h}\n", fsmtest.ShortHistory)
	r.RequestApproval(1)
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(2), "until", r.Now+7*fsmrig.Day))

	advanceDays(r, 1)
	r.WantRequestState(1, outcome.RequestPending)

	advanceDays(r, 4)
	r.WantRequestState(1, "")
	r.WantRequestState(2, outcome.RequestApproved)
}

func TestRequest_IsNotCreatedByUnregisteredAgent(t *testing.T) {
	openRegistration := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }
	r := fsmrig.NewRefundRig(t, "- {name: note, ask: {tool: memory}}\n", openRegistration)
	note := fsmrig.MemoryData("person", "x")

	r.Submit(r.Fed.Agent("stranger", r.Now).Sign(action.MemoryStore, note, "", r.RefreshDraft))
	check.Equal(t, len(r.Records("Srequest/")), 0)

	r.MustDeny(r.ProofBy("one", action.MemoryStore, note), outcome.ReasonApprovalNeeded)
	check.Equal(t, len(r.Records("Srequest/")), 1)
}
