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
	byAnybody = "- {name: payment, ask: {tool: refund}}\n"
	byOwner   = "- {name: own, ask: {tool: refund}, by: owner, within: 5m}\n"
	byFinance = "- {name: large, ask: {tool: [refund, memory]}, by: 'team:finance'}\n"
	byLegal   = "- {name: risky, ask: {tool: refund}, by: 'team:legal'}\n"

	notDemanded = "approver-not-demanded"
)

// shop has the replicas one and two of the owner pods, and approvers: boss of that owner, fay in the team finance, and
// lea in finance and legal.
type shop struct{ *gatehouse }

func newShop(t *testing.T, rules string, changes ...func(*federation.Document)) shop {
	t.Helper()
	changes = append([]func(*federation.Document){withLayer(rules), fsmtest.Unlimited}, changes...)
	s := shop{newGatehouse(t, changes...)}
	s.replicas("one", "two")
	s.addApprover("boss", "pods", "finance")
	s.addApprover("fay", "fay", "finance")
	s.addApprover("lea", "lea", "finance", "legal")
	return s
}

func (s shop) addApprover(id, owner string, teams ...any) {
	s.accepted(s.operates(action.AgentRegister, inMarket("agent_id", id, "agent_type", "PAT", "owner", owner,
		"approver", true, "teams", teams, "public_key", fmt.Sprintf("%x", fsmtest.Key(id).Public()))))
}

func refundCall(amount int64) [32]byte { return textSum(fmt.Sprint("refund ", amount)) }

func requestOf(amount int64) map[string]any {
	return attachment.Digest{SHA256: refundCall(amount), Length: 9}.Fields()
}

func (s shop) asks(replica string, amount int64) *pci.Envelope {
	return s.refunds(replica, amount, "request", requestOf(amount))
}

func (s shop) runs(replica string, amount int64) *pci.Envelope {
	return s.refunds(replica, amount, "approval", fmt.Sprintf("%x", refundCall(amount)))
}

// waits makes replica one ask, and returns its request.
func (s shop) waits(amount int64) *approvals.Request {
	s.t.Helper()
	s.refuses(s.asks("one", amount), outcome.ReasonApprovalNeeded)
	return s.wantState(amount, outcome.RequestPending)
}

// wantState checks what replica two learns about a refund. "" means that it has no request.
func (s shop) wantState(amount int64, want outcome.RequestState) *approvals.Request {
	s.t.Helper()
	got, err := s.view().Approvals().Request(s.agent("two").ID, refundCall(amount), s.now)
	if want == "" && errors.Is(err, fsm.ErrNotFound) {
		return nil
	}
	if err != nil || got.State != want {
		s.t.Fatalf("the refund of %d has the request %+v, %v; want the state %q", amount, got, err, want)
	}
	return got
}

func (s shop) signs(label, name string, data map[string]any) *pci.Envelope {
	if label == firstOperator {
		return s.operates(name, data)
	}
	sender := s.fed.Agent(s.agent(label).ID, s.now)
	sender.Key = fsmtest.Key(label)
	return sender.Sign(name, data, "", s.fresh)
}

func decisionAbout(r *approvals.Request, more ...any) map[string]any {
	return inMarket(append([]any{"agent_id", r.Agent.ID, "call", fmt.Sprintf("%x", r.Call), "request", r.Entry}, more...)...)
}

func (s shop) approves(label string, r *approvals.Request, more ...any) *pci.Envelope {
	terms := []any{"effects", asMembers(r.Effects), "until", s.now + 60*minute, "once", true}
	return s.signs(label, action.ApprovalGrant, decisionAbout(r, append(terms, more...)...))
}

func (s shop) ends(label string, r *approvals.Request) *pci.Envelope {
	return s.signs(label, action.ApprovalEnd, decisionAbout(r, "reason", "no such order"))
}

func (s shop) inbox(filter approvals.RequestFilter) (all []approvals.Request) {
	s.t.Helper()
	for {
		page, next, err := s.view().Approvals().Requests(filter, s.now, 50)
		if err != nil {
			s.t.Fatal(err)
		}
		all = append(all, page...)
		if next == "" {
			return all
		}
		filter.After = next
	}
}

func TestAnApprovedCallRunsOnceOnAnyReplica(t *testing.T) {
	s := newShop(t, byFinance)
	asked := s.waits(900)
	if asked.Tool != "refund" || asked.Amounts["amount"] != 900*effect.AmountUnit || asked.UntilMillis != s.now+oneDay {
		t.Errorf("the request is %+v, want a refund of 900 that waits for a day", asked)
	}

	// The call outlives the replica that asked, and asking again changes nothing.
	s.accepted(s.revokes(s.agent("one").ID), s.joins("pods", grant.Agent, "three"))
	s.refuses(s.asks("two", 900), outcome.ReasonApprovalNeeded)
	s.accepted(s.approves("fay", asked))
	s.refuses(s.asks("three", 900), outcome.ReasonApprovalNeeded)
	s.open()
	s.wantState(900, outcome.RequestApproved)

	s.admit(grant.Agent, "other")
	s.refuses(s.runs("other", 900), "approval-unknown")
	both := s.submit(s.runs("two", 900), s.runs("three", 900))
	if !both[0].Accepted() || both[0].Ruling.Approver != "fay" || both[1].Reason != "approval-spent" {
		t.Fatalf("two replicas got %q and %q, want one run with fay's approval", both[0].Message(), both[1].Message())
	}
	s.wantState(900, "")

	// Neither a retry nor a late colleague decides about the next, equal call.
	s.refuses(s.asks("two", 900), outcome.ReasonApprovalNeeded)
	s.accepted(s.approves("fay", asked))
	s.refuses(s.approves("lea", asked), "request-unknown")
	s.refuses(s.ends("lea", asked), "request-unknown")
	s.refuses(s.runs("two", 900), "approval-spent")
	s.accepted(s.approves("fay", s.wantState(900, outcome.RequestPending)), s.runs("two", 900))
}

func TestTheSignerSatisfiesEveryAskingRule(t *testing.T) {
	for rules, may := range map[string]map[string]bool{
		"  []":                {firstOperator: true, "boss": true}, // only the agent's machine asks
		byAnybody:             {firstOperator: true, "boss": true},
		byOwner:               {"boss": true},
		byAnybody + byFinance: {"fay": true, "lea": true},
		byFinance + byOwner:   {},
	} {
		s := newShop(t, rules)
		s.accepted(s.setsTeams("pods", "finance", "legal"))
		for i, signer := range []string{firstOperator, "boss", "fay", "lea", "one", "two"} {
			asked := s.waits(int64(i))
			listed := len(s.inbox(approvals.RequestFilter{Approver: new(fsmtest.Key(signer).Public())})) > 0
			got := s.submit(s.approves(signer, asked), s.runs("two", int64(i)))
			if want := may[signer]; listed != want || got[0].Accepted() != want || got[1].Accepted() != want {
				t.Errorf("%s%s: listed %v, approved %v, ran %v; want %v",
					rules, signer, listed, got[0].Accepted(), got[1].Accepted(), want)
			}
		}
	}
}

func TestNothingReplacesTheSignatureOfATeam(t *testing.T) {
	s := newShop(t, byFinance)
	asked := s.waits(900)
	s.admit(grant.Workstation, "attended")
	s.refuses(s.refunds("attended", 900, "approval", "click"), outcome.ReasonApprovalNeeded)
	s.refuses(s.approves("fay", asked, "once", false), "approval-not-once")
	s.refuses(s.approves("fay", asked, "request", 0), "request-differs")
	s.refuses(s.approves("fay", asked, "effects", []any{}), "request-differs")

	standing := inMarket("agent_id", asked.Agent.ID, "call", callID(1), "rule", "large")
	s.refuses(s.signs("fay", action.ApprovalGrant, standing), "approval-not-once")
	s.refuses(s.signs("boss", action.ApprovalGrant, standing), notDemanded)

	// Without a request, the owner can sign. That does not answer the rule.
	s.accepted(s.ends("one", asked), s.approves("boss", asked, "request", 0))
	s.refuses(s.runs("one", 900), "approval-expired")
}

func TestAnApprovalIsBoundToItsRequest(t *testing.T) {
	s := newShop(t, byFinance)
	asked := s.waits(900)
	call := fmt.Sprintf("%x", asked.Call)
	s.accepted(s.approves("fay", asked))

	amounts := map[string]any{"amount": 900 * effect.AmountUnit}
	s.refuses(s.refunds("one", 9000, "approval", call), "approval-differs")
	s.refuses(s.calls("one", "transfer", "approval", call, "amounts", amounts), "approval-differs")
	s.refuses(s.refunds("one", 900, "approval", call, "effects", []any{}), "approval-differs")
	s.refuses(s.refunds("one", 900, "approval", call, "request", requestOf(900)), outcome.ReasonApprovalNeeded)
	s.wantState(900, outcome.RequestApproved)

	// The agent changes the amount under the same id.
	s.refuses(s.refunds("one", 9000, "request", requestOf(900)), outcome.ReasonApprovalNeeded)
	s.refuses(s.refunds("one", 9000, "approval", call), "approval-spent")
	s.refuses(s.approves("lea", asked), "request-unknown")

	// The tool is bound too.
	s.refuses(s.calls("one", "refund", "request", requestOf(900)), outcome.ReasonApprovalNeeded)
	s.accepted(s.approves("fay", s.wantState(900, outcome.RequestPending)))
	s.refuses(s.calls("one", "transfer", "approval", call), "approval-differs")
}

func TestRulesOfDifferentTeamsDenyACall(t *testing.T) {
	s := newShop(t, byAnybody+byFinance+byLegal)

	denied := s.want(pci.RejectFateViolation, s.asks("one", 900))
	if denied.Verdict != outcome.Denied || !strings.Contains(denied.Message(), "rules large and risky") {
		t.Errorf("the call is %s: %s; want a denial that names both rules", denied.Verdict, denied.Message())
	}
	if denied.Agent.Reputation < cleanReputation {
		t.Errorf("the agent's reputation fell to %v, want no cost for a fault of the policy", denied.Agent.Reputation)
	}
	if pending := s.inbox(approvals.RequestFilter{}); len(pending) > 0 {
		t.Errorf("the inbox has %+v, want no request", pending)
	}
}

func TestAnApprovalIsCheckedAgainWhenItIsUsed(t *testing.T) {
	for name, change := range map[string]func(shop) *pci.Envelope{
		"the signer leaves the team": func(s shop) *pci.Envelope { return s.setsTeams("fay") },
		"the rule names another team": func(s shop) *pci.Envelope {
			return s.setsRules("- {name: large, ask: {tool: refund}, by: 'team:legal'}")
		},
		"a further rule asks": func(s shop) *pci.Envelope { return s.setsRules(byAnybody + byLegal) },
		"the signer is revoked": func(s shop) *pci.Envelope {
			return s.operates(action.AgentRevoke, inMarket("agent_id", "fay"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, byAnybody)
			s.accepted(s.setsRules(byFinance))
			s.accepted(s.approves("fay", s.waits(900)), change(s))
			s.refuses(s.runs("two", 900), "approval-expired")
			s.accepted(s.approves("lea", s.waits(900)), s.runs("two", 900))
		})
	}
}

func TestARejectionIsFinalForADay(t *testing.T) {
	for _, signer := range []string{"fay", "boss", firstOperator} {
		s := newShop(t, byFinance)
		s.addApprover("sam", "sam", "sales")
		asked := s.waits(900)
		s.refuses(s.ends("sam", asked), notDemanded)
		s.accepted(s.approves("lea", asked), s.ends(signer, asked))

		// A retry does not prolong it, and the agent cannot withdraw it.
		s.now += oneDay - 1
		s.accepted(s.joins("pods", grant.Agent, "one"), s.ends(signer, asked), s.ends("one", asked))
		changed := s.refunds("one", 1, "request", requestOf(900))
		for _, proof := range []*pci.Envelope{s.asks("one", 900), changed, s.runs("one", 900), s.approves("lea", asked)} {
			s.refuses(proof, outcome.ReasonRequestRejected)
		}
		if got := s.wantState(900, outcome.RequestRejected); got.Reason != "no such order" {
			t.Errorf("the rejection by %s has the reason %q", signer, got.Reason)
		}

		s.now++
		s.waits(900)
	}
}

func TestARequestExpires(t *testing.T) {
	s := newShop(t, byAnybody+byOwner)
	early := s.waits(1)
	late := s.waits(2)

	s.now += 4 * minute
	s.accepted(s.approves("boss", early))
	changed := s.refuses(s.refunds("one", 3, "request", requestOf(2)), outcome.ReasonApprovalNeeded)
	if int64(changed.Ruling.Expires) != s.now+minute {
		t.Errorf("a changed request expires at %v, want in a minute, like the first", changed.Ruling.Expires)
	}

	s.now += minute
	s.wantState(2, outcome.RequestExpired)
	s.refuses(s.approves("boss", late), outcome.ReasonRequestExpired)
	s.refuses(s.asks("two", 2), outcome.ReasonRequestExpired)
	s.accepted(s.runs("two", 1))

	// An approval in advance would evade the deadline. One that nobody uses lets the call ask again.
	s.accepted(s.approves("boss", early, "request", 0))
	s.refuses(s.runs("two", 1), "approval-differs")
	s.accepted(s.approves("boss", s.waits(1), "until", s.now+1))
	s.now++
	s.wantState(1, "")
}

func TestOnlyARecordedQuestionIsARequest(t *testing.T) {
	s := newShop(t, byFinance+refundsLimit, func(d *federation.Document) {
		d.Constitution.Limits.StateMismatchesPerMinute = 60
	})
	s.refuses(s.asks("one", 900), ruleDenies)
	s.wantState(900, "")
	s.want(pci.RejectSchema, s.refunds("one", 1, "request", "a plain text"))

	// Waiting counts toward no limit, and a proof that gets no entry leaves no request.
	for range s.fed.Document.Constitution.Limits.StateMismatchesPerMinute - 1 {
		s.refuses(s.asks("one", 400), outcome.ReasonApprovalNeeded)
	}
	s.want(pci.RejectRateLimited, s.asks("one", 1))
	s.wantState(1, "")
}

func TestRequestsAreBoundedPerConversation(t *testing.T) {
	s := newShop(t, "- {name: own, ask: {tool: refund}, within: 1m}")
	amount := int64(0)
	asksIn := func(replica, digit string) *pci.Envelope {
		amount++
		return s.refunds(replica, amount, "request", requestOf(amount), "conversation", strings.Repeat(digit, 32))
	}

	for range approvals.ConversationRequestsMax / approvals.ConversationOpenRequestsMax {
		for range approvals.ConversationOpenRequestsMax {
			s.refuses(asksIn("one", "a"), outcome.ReasonApprovalNeeded)
		}
		s.refuses(asksIn("two", "a"), outcome.ReasonRequestsFull)
		s.refuses(asksIn("two", "b"), outcome.ReasonApprovalNeeded)
		s.now += minute
	}

	// All of its requests have expired, but they are still kept.
	s.refuses(asksIn("one", "a"), outcome.ReasonRequestsFull)
	s.want(pci.RejectSchema, asksIn("one", "A"))

	for range approvals.ConversationOpenRequestsMax + 1 {
		amount++
		s.waits(amount)
	}
}

func TestRequestsAreBounded(t *testing.T) {
	check.E2E(t)

	s := newShop(t, "- {name: own, ask: {tool: refund}, within: 10m}")
	amount := int64(0)
	pass := func(millis int64) {
		s.now += millis
		s.submit(s.renews("one"), s.joins("pods", grant.Agent, "one")) // whichever its lease needs
	}

	for range approvals.RequestsMax / approvals.OpenRequestsMax {
		// A refused step leaves its session where it is, so one session serves all.
		session := fmt.Sprint("s", s.signed)
		opened := s.want(pci.Success, s.works("one"))
		sender := s.fed.Agent(s.agent("one").ID, s.now)
		sender.Key = fsmtest.Key("one")

		for range approvals.OpenRequestsMax {
			s.now += 1000 // refusals have a rate
			amount++
			step := to(session, "computing", "tool", "refund", "request", requestOf(amount))
			s.refuses(sender.Sign(action.SessionTransition, step, opened.Head, s.fresh), outcome.ReasonApprovalNeeded)
		}
		s.refuses(s.asks("one", 0), outcome.ReasonRequestsFull)
		pass(10 * minute)
	}

	s.refuses(s.asks("one", 0), outcome.ReasonRequestsFull)
	if got := len(s.inbox(approvals.RequestFilter{State: outcome.RequestExpired})); got != approvals.RequestsMax {
		t.Errorf("the pages have %d expired requests, want %d", got, approvals.RequestsMax)
	}

	pass(oneDay)
	s.waits(0)
	if got := len(s.records("Srequest/")); got != 1 {
		t.Errorf("a day later the state has %d requests, want only the new one", got)
	}
}

func TestNoApprovalOfARequestIsPushedOut(t *testing.T) {
	s := newShop(t, byFinance)
	const calls = int64(approvals.PerAccountMax + 2)
	for amount := range calls {
		s.accepted(s.approves("fay", s.waits(amount)))
	}
	for amount := range calls {
		s.accepted(s.runs("two", amount))
	}

	s.accepted(s.approves("fay", s.waits(calls)))
	if list, err := s.view().Approvals().List(s.agent("two").ID); err != nil || len(list) != approvals.PerAccountMax {
		t.Errorf("the state keeps %d approvals, %v; want %d", len(list), err, approvals.PerAccountMax)
	}
}

func TestRequestsEndWithTheirInvitation(t *testing.T) {
	s := newShop(t, byFinance)
	s.admit(grant.Agent, "single")
	s.refuses(s.asks("single", 1), outcome.ReasonApprovalNeeded)
	s.accepted(s.approves("fay", s.waits(900)), s.revokes("pods"), s.revokes(s.agent("single").ID))
	if left := len(s.records("Srequest/")) + len(s.records("Sapproval/")); left != 0 {
		t.Errorf("%d records of revoked agents are left, want none", left)
	}
}

func TestATeamApprovesAMemory(t *testing.T) {
	s := newShop(t, byFinance)
	call := (&memory.Store{Scope: "person", Text: textSum("x")}).Call()
	s.refuses(s.signs("one", action.MemoryStore, note("person", "x")), outcome.ReasonApprovalNeeded)
	waiting := s.inbox(approvals.RequestFilter{Call: call[:12]})
	if len(waiting) != 1 || waiting[0].Text != textSum("x") {
		t.Fatalf("the inbox has %+v, want the memory", waiting)
	}

	s.refuses(s.approves("boss", &waiting[0]), notDemanded)
	s.accepted(s.approves("fay", &waiting[0]))
	s.refuses(s.calls("one", "memory", "approval", call, "effects", asMembers(waiting[0].Effects)), "approval-differs")
	s.accepted(s.signs("two", action.MemoryStore, note("person", "x", "approval", call)))
}
