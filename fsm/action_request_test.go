package fsm_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	AnyApproverRule     = "- {name: payment, ask: {tool: refund}}\n"
	OwnerApproverRule   = "- {name: own, ask: {tool: refund}, by: owner, within: 5m}\n"
	FinanceApproverRule = "- {name: large, ask: {tool: [refund, memory]}, by: 'team:finance'}\n"
)

const (
	legalApproverRule = "- {name: risky, ask: {tool: refund}, by: 'team:legal'}\n"

	reasonNotDemanded = "approver-not-demanded"
)

// RefundRig has the replicas one and two of the owner pods, and approvers: boss of that owner, fay in the team finance, and
// lea in finance and legal.
type RefundRig struct{ *AccessRig }

func NewRefundRig(t *testing.T, rules string, changes ...func(*federation.Document)) RefundRig {
	t.Helper()
	changes = append([]func(*federation.Document){WithRules(rules), fsmtest.Unlimited}, changes...)
	r := RefundRig{NewAccessRig(t, changes...)}
	r.JoinInstances("one", "two")
	r.RegisterApprover("boss", "pods", "finance")
	r.RegisterApprover("fay", "fay", "finance")
	r.RegisterApprover("lea", "lea", "finance", "legal")
	return r
}

func (r RefundRig) RegisterApprover(id, owner string, teams ...any) {
	r.MustAccept(r.OperatorProofBy(action.AgentRegister, RegionData("agent_id", id, "agent_type", "PAT", "owner", owner,
		"approver", true, "teams", teams, "public_key", fmt.Sprintf("%x", fsmtest.Key(id).Public()))))
}

func RefundCallID(amount int64) [32]byte { return AttachmentSum(fmt.Sprint("refund ", amount)) }

func RefundRequestData(amount int64) map[string]any {
	return attachment.Digest{SHA256: RefundCallID(amount), Length: 9}.Fields()
}

func (r RefundRig) RequestProof(instance string, amount int64) *pci.Envelope {
	return r.RefundProof(instance, amount, "request", RefundRequestData(amount))
}

func (r RefundRig) ApprovedRefundProof(instance string, amount int64) *pci.Envelope {
	return r.RefundProof(instance, amount, "approval", fmt.Sprintf("%x", RefundCallID(amount)))
}

// RequestApproval makes replica one ask, and returns its request.
func (r RefundRig) RequestApproval(amount int64) *approvals.Request {
	r.T.Helper()
	r.MustDeny(r.RequestProof("one", amount), outcome.ReasonApprovalNeeded)
	return r.WantRequestState(amount, outcome.RequestPending)
}

// WantRequestState checks what replica two learns about a refund. "" means that it has no request.
func (r RefundRig) WantRequestState(amount int64, want outcome.RequestState) *approvals.Request {
	r.T.Helper()
	got, err := r.View().Approvals().Request(r.AgentByLabel("two").ID, RefundCallID(amount), r.Now)
	if want == "" && errors.Is(err, fsm.ErrNotFound) {
		return nil
	}
	if err != nil || got.State != want {
		r.T.Fatalf("the refund of %d has the request %+v, %v; want the state %q", amount, got, err, want)
	}
	return got
}

func (r RefundRig) ProofBy(label, name string, data map[string]any) *pci.Envelope {
	if label == FirstOperator {
		return r.OperatorProofBy(name, data)
	}
	sender := r.Fed.Agent(r.AgentByLabel(label).ID, r.Now)
	sender.Key = fsmtest.Key(label)
	return sender.Sign(name, data, "", r.RefreshDraft)
}

func decisionData(request *approvals.Request, more ...any) map[string]any {
	return RegionData(append([]any{"agent_id", request.Agent.ID, "call", fmt.Sprintf("%x", request.Call), "request", request.Entry}, more...)...)
}

func (r RefundRig) ApproveProof(label string, request *approvals.Request, more ...any) *pci.Envelope {
	terms := []any{"effects", EffectsData(request.Effects), "until", r.Now + 60*Minute, "once", true}
	return r.ProofBy(label, action.ApprovalGrant, decisionData(request, append(terms, more...)...))
}

func (r RefundRig) EndApprovalProof(label string, request *approvals.Request) *pci.Envelope {
	return r.ProofBy(label, action.ApprovalEnd, decisionData(request, "reason", "no such order"))
}

func (r RefundRig) ListRequests(filter approvals.RequestFilter) (all []approvals.Request) {
	r.T.Helper()
	for {
		page, next, err := r.View().Approvals().Requests(filter, r.Now, 50)
		if err != nil {
			r.T.Fatal(err)
		}
		all = append(all, page...)
		if next == "" {
			return all
		}
		filter.After = next
	}
}

func TestRequest_ApprovedCallRunsOnceOnAnyInstance(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	asked := r.RequestApproval(900)
	if asked.Tool != "refund" || asked.Amounts["amount"] != 900*effect.AmountUnit || asked.UntilMillis != r.Now+Day {
		t.Errorf("the request is %+v, want a refund of 900 that waits for a day", asked)
	}

	// The call outlives the replica that asked, and asking again changes nothing.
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
		t.Fatalf("two replicas got %q and %q, want one run with fay's approval", both[0].Message(), both[1].Message())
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

func TestApprover_MustSatisfyEveryAskRule(t *testing.T) {
	for rules, may := range map[string]map[string]bool{
		"  []":                                  {FirstOperator: true, "boss": true}, // only the agent's machine asks
		AnyApproverRule:                         {FirstOperator: true, "boss": true},
		OwnerApproverRule:                       {"boss": true},
		AnyApproverRule + FinanceApproverRule:   {"fay": true, "lea": true},
		FinanceApproverRule + OwnerApproverRule: {},
	} {
		r := NewRefundRig(t, rules)
		r.MustAccept(r.SetTeamsProof("pods", "finance", "legal"))
		for i, signer := range []string{FirstOperator, "boss", "fay", "lea", "one", "two"} {
			asked := r.RequestApproval(int64(i))
			listed := len(r.ListRequests(approvals.RequestFilter{Approver: new(fsmtest.Key(signer).Public())})) > 0
			got := r.Submit(r.ApproveProof(signer, asked), r.ApprovedRefundProof("two", int64(i)))
			if want := may[signer]; listed != want || got[0].Accepted() != want || got[1].Accepted() != want {
				t.Errorf("%s%s: listed %v, approved %v, ran %v; want %v",
					rules, signer, listed, got[0].Accepted(), got[1].Accepted(), want)
			}
		}
	}
}

func TestApprover_TeamSignatureHasNoSubstitute(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	asked := r.RequestApproval(900)
	r.InviteAndJoin(grant.Workstation, "attended")
	r.MustDeny(r.RefundProof("attended", 900, "approval", "click"), outcome.ReasonApprovalNeeded)
	r.MustDeny(r.ApproveProof("fay", asked, "once", false), "approval-not-once")
	r.MustDeny(r.ApproveProof("fay", asked, "request", 0), "request-differs")
	r.MustDeny(r.ApproveProof("fay", asked, "effects", []any{}), "request-differs")

	standing := RegionData("agent_id", asked.Agent.ID, "call", CallID(1), "rule", "large")
	r.MustDeny(r.ProofBy("fay", action.ApprovalGrant, standing), "approval-not-once")
	r.MustDeny(r.ProofBy("boss", action.ApprovalGrant, standing), reasonNotDemanded)

	// Without a request, the owner can sign. That does not answer the rule.
	r.MustAccept(r.EndApprovalProof("one", asked), r.ApproveProof("boss", asked, "request", 0))
	r.MustDeny(r.ApprovedRefundProof("one", 900), "approval-expired")
}

func TestBinding_CoversTermsOfRequest(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	asked := r.RequestApproval(900)
	call := fmt.Sprintf("%x", asked.Call)
	r.MustAccept(r.ApproveProof("fay", asked))

	amounts := map[string]any{"amount": 900 * effect.AmountUnit}
	r.MustDeny(r.RefundProof("one", 9000, "approval", call), "approval-differs")
	r.MustDeny(r.CallProof("one", "transfer", "approval", call, "amounts", amounts), "approval-differs")
	r.MustDeny(r.RefundProof("one", 900, "approval", call, "effects", []any{}), "approval-differs")
	r.MustDeny(r.RefundProof("one", 900, "approval", call, "request", RefundRequestData(900)), outcome.ReasonApprovalNeeded)
	r.WantRequestState(900, outcome.RequestApproved)

	// The agent changes the amount under the same id.
	r.MustDeny(r.RefundProof("one", 9000, "request", RefundRequestData(900)), outcome.ReasonApprovalNeeded)
	r.MustDeny(r.RefundProof("one", 9000, "approval", call), "approval-spent")
	r.MustDeny(r.ApproveProof("lea", asked), "request-unknown")

	// The tool is bound too.
	r.MustDeny(r.CallProof("one", "refund", "request", RefundRequestData(900)), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", r.WantRequestState(900, outcome.RequestPending)))
	r.MustDeny(r.CallProof("one", "transfer", "approval", call), "approval-differs")
}

func TestApprover_RulesOfDifferentTeamsDenyCall(t *testing.T) {
	r := NewRefundRig(t, AnyApproverRule+FinanceApproverRule+legalApproverRule)

	denied := r.SubmitExpect(pci.RejectFateViolation, r.RequestProof("one", 900))
	if denied.Verdict != outcome.Denied || !strings.Contains(denied.Message(), "rules large and risky") {
		t.Errorf("the call is %s: %s; want a denial that names both rules", denied.Verdict, denied.Message())
	}
	if denied.Agent.Reputation < CleanReputation {
		t.Errorf("the agent's reputation fell to %v, want no cost for a fault of the policy", denied.Agent.Reputation)
	}
	if pending := r.ListRequests(approvals.RequestFilter{}); len(pending) > 0 {
		t.Errorf("the inbox has %+v, want no request", pending)
	}
}

func TestApprover_IsRecheckedAtUse(t *testing.T) {
	for name, change := range map[string]func(RefundRig) *pci.Envelope{
		"the signer leaves the team": func(r RefundRig) *pci.Envelope { return r.SetTeamsProof("fay") },
		"the rule names another team": func(r RefundRig) *pci.Envelope {
			return r.SetRulesProof("- {name: large, ask: {tool: refund}, by: 'team:legal'}")
		},
		"a further rule asks": func(r RefundRig) *pci.Envelope { return r.SetRulesProof(AnyApproverRule + legalApproverRule) },
		"the signer is revoked": func(r RefundRig) *pci.Envelope {
			return r.OperatorProofBy(action.AgentRevoke, RegionData("agent_id", "fay"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := NewRefundRig(t, AnyApproverRule)
			r.MustAccept(r.SetRulesProof(FinanceApproverRule))
			r.MustAccept(r.ApproveProof("fay", r.RequestApproval(900)), change(r))
			r.MustDeny(r.ApprovedRefundProof("two", 900), "approval-expired")
			r.MustAccept(r.ApproveProof("lea", r.RequestApproval(900)), r.ApprovedRefundProof("two", 900))
		})
	}
}

func TestEnd_RejectionIsFinalForOneDay(t *testing.T) {
	for _, signer := range []string{"fay", "boss", FirstOperator} {
		r := NewRefundRig(t, FinanceApproverRule)
		r.RegisterApprover("sam", "sam", "sales")
		asked := r.RequestApproval(900)
		r.MustDeny(r.EndApprovalProof("sam", asked), reasonNotDemanded)
		r.MustAccept(r.ApproveProof("lea", asked), r.EndApprovalProof(signer, asked))

		// A retry does not prolong it, and the agent cannot withdraw it.
		r.Now += Day - 1
		r.MustAccept(r.JoinProof("pods", grant.Agent, "one"), r.EndApprovalProof(signer, asked), r.EndApprovalProof("one", asked))
		changed := r.RefundProof("one", 1, "request", RefundRequestData(900))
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

func TestRequest_Expires(t *testing.T) {
	r := NewRefundRig(t, AnyApproverRule+OwnerApproverRule)
	early := r.RequestApproval(1)
	late := r.RequestApproval(2)

	r.Now += 4 * Minute
	r.MustAccept(r.ApproveProof("boss", early))
	changed := r.MustDeny(r.RefundProof("one", 3, "request", RefundRequestData(2)), outcome.ReasonApprovalNeeded)
	if int64(changed.Ruling.Expires) != r.Now+Minute {
		t.Errorf("a changed request expires at %v, want in a minute, like the first", changed.Ruling.Expires)
	}

	r.Now += Minute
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

func TestRequest_IsCreatedOnlyByRecordedHeldCall(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule+RefundLimitRule, func(d *federation.Document) {
		d.Constitution.Limits.StateMismatchesPerMinute = 60
	})
	r.MustDeny(r.RequestProof("one", 900), ReasonRuleDenies)
	r.WantRequestState(900, "")
	r.SubmitExpect(pci.RejectSchema, r.RefundProof("one", 1, "request", "a plain text"))

	// Waiting counts toward no limit, and a proof that gets no entry leaves no request.
	for range r.Fed.Document.Constitution.Limits.StateMismatchesPerMinute - 1 {
		r.MustDeny(r.RequestProof("one", 400), outcome.ReasonApprovalNeeded)
	}
	r.SubmitExpect(pci.RejectRateLimited, r.RequestProof("one", 1))
	r.WantRequestState(1, "")
}

func TestRequestLimit_PerConversation(t *testing.T) {
	r := NewRefundRig(t, "- {name: own, ask: {tool: refund}, within: 1m}")
	amount := int64(0)
	requestProof := func(instance, digit string) *pci.Envelope {
		amount++
		return r.RefundProof(instance, amount, "request", RefundRequestData(amount), "conversation", strings.Repeat(digit, 32))
	}

	for range approvals.ConversationRequestsMax / approvals.ConversationOpenRequestsMax {
		for range approvals.ConversationOpenRequestsMax {
			r.MustDeny(requestProof("one", "a"), outcome.ReasonApprovalNeeded)
		}
		r.MustDeny(requestProof("two", "a"), outcome.ReasonRequestsFull)
		r.MustDeny(requestProof("two", "b"), outcome.ReasonApprovalNeeded)
		r.Now += Minute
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

	r := NewRefundRig(t, "- {name: own, ask: {tool: refund}, within: 10m}")
	amount := int64(0)
	advanceClock := func(millis int64) {
		r.Now += millis
		r.Submit(r.RenewProof("one"), r.JoinProof("pods", grant.Agent, "one")) // whichever its lease needs
	}

	for range approvals.RequestsMax / approvals.OpenRequestsMax {
		// A refused step leaves its session where it is, so one session serves all.
		session := fmt.Sprint("s", r.NonceCount)
		opened := r.SubmitExpect(pci.Success, r.OpenSessionProof("one"))
		sender := r.Fed.Agent(r.AgentByLabel("one").ID, r.Now)
		sender.Key = fsmtest.Key("one")

		for range approvals.OpenRequestsMax {
			r.Now += 1000 // refusals have a rate
			amount++
			step := fsmtest.Transition(session, "computing", "tool", "refund", "request", RefundRequestData(amount))
			r.MustDeny(sender.Sign(action.SessionTransition, step, opened.Head, r.RefreshDraft), outcome.ReasonApprovalNeeded)
		}
		r.MustDeny(r.RequestProof("one", 0), outcome.ReasonRequestsFull)
		advanceClock(10 * Minute)
	}

	r.MustDeny(r.RequestProof("one", 0), outcome.ReasonRequestsFull)
	if got := len(r.ListRequests(approvals.RequestFilter{State: outcome.RequestExpired})); got != approvals.RequestsMax {
		t.Errorf("the pages have %d expired requests, want %d", got, approvals.RequestsMax)
	}

	advanceClock(Day)
	r.RequestApproval(0)
	if got := len(r.Records("Srequest/")); got != 1 {
		t.Errorf("a day later the state has %d requests, want only the new one", got)
	}
}

func TestApprovalLimit_NeverEvictsApprovalOfRequest(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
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

func TestRequest_IsDeletedWithRevokedAccount(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	r.InviteAndJoin(grant.Agent, "single")
	r.MustDeny(r.RequestProof("single", 1), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", r.RequestApproval(900)), r.RevokeProof("pods"), r.RevokeProof(r.AgentByLabel("single").ID))
	if left := len(r.Records("Srequest/")) + len(r.Records("Sapproval/")); left != 0 {
		t.Errorf("%d records of revoked agents are left, want none", left)
	}
}

func TestRequest_ForMemoryIsApprovedByTeam(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	call := (&memory.Store{Scope: "person", Text: AttachmentSum("x")}).Call()
	r.MustDeny(r.ProofBy("one", action.MemoryStore, MemoryData("person", "x")), outcome.ReasonApprovalNeeded)
	waiting := r.ListRequests(approvals.RequestFilter{Call: call[:12]})
	if len(waiting) != 1 || waiting[0].Text != AttachmentSum("x") {
		t.Fatalf("the inbox has %+v, want the memory", waiting)
	}

	r.MustDeny(r.ApproveProof("boss", &waiting[0]), reasonNotDemanded)
	r.MustAccept(r.ApproveProof("fay", &waiting[0]))
	r.MustDeny(r.CallProof("one", "memory", "approval", call, "effects", EffectsData(waiting[0].Effects)), "approval-differs")
	r.MustAccept(r.ProofBy("two", action.MemoryStore, MemoryData("person", "x", "approval", call)))
}
