package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// WithRules gives the federation these rules, in YAML.
func WithRules(rules string) func(*federation.Document) {
	return func(d *federation.Document) { d.Constitution = fsmtest.Constitution("version: 4\nrules:\n" + rules) }
}

// CallProof opens a session for the agent with a key, and returns a proof that calls a tool in it.
func (r *AccessRig) CallProof(label, tool string, more ...any) *pci.Envelope {
	r.T.Helper()
	session := fmt.Sprint("s", r.NonceCount)
	opened := r.SubmitExpect(pci.Success, r.OpenSessionProof(label))

	sender := r.Fed.Agent(r.AgentByLabel(label).ID, r.Now)
	sender.Key = fsmtest.Key(label)
	step := fsmtest.Transition(session, "computing", append(more, "tool", tool)...)
	return sender.Sign(action.SessionTransition, step, opened.Head, r.RefreshDraft)
}

func (r *AccessRig) RefundProof(label string, amount int64, more ...any) *pci.Envelope {
	r.T.Helper()
	return r.CallProof(label, "refund", append(more, "amounts", map[string]any{"amount": amount * effect.AmountUnit})...)
}

// JoinInstances admits agents with one invitation.
func (r *AccessRig) JoinInstances(labels ...string) {
	r.T.Helper()
	r.MustAccept(r.InviteProof(PodsInvitation(grant.Agent)))
	for _, label := range labels {
		r.MustAccept(r.JoinProof("pods", grant.Agent, label))
	}
}

const (
	RefundLimitRule = "- {name: refunds, deny: {tool: refund}, above: {sum: amount, limit: 500, per: minute}}"
)

func TestRuleLimit_IsSharedByInstances(t *testing.T) {
	r := NewAccessRig(t, WithRules(RefundLimitRule))
	r.JoinInstances("one", "two")
	r.InviteAndJoin(grant.Agent, "other")

	both := r.Submit(r.RefundProof("one", 300), r.RefundProof("two", 300))
	if !both[0].Accepted() || both[1].Reason != ReasonRuleDenies {
		t.Fatalf("two refunds of 300 in one command got %v and %v, want only the first", both[0].Code, both[1].Code)
	}
	if above := both[1].Ruling.Above; above == nil || above.Used != 300*effect.AmountUnit {
		t.Errorf("the receipt has the excess %+v, want 300 used", above)
	}

	// The denied refund has counted nothing, and another agent has a limit of its own.
	r.MustAccept(r.RefundProof("two", 200), r.RefundProof("other", 500))

	r.MustAccept(r.ReleaseProof("one"), r.JoinProof("pods", grant.Agent, "restarted"))
	r.MustDeny(r.RefundProof("restarted", 1), ReasonRuleDenies)

	r.Now += Minute
	r.MustAccept(r.RefundProof("restarted", 500))
}

func TestRuleLimit_ResetsWithCalendarMonth(t *testing.T) {
	r := NewAccessRig(t, WithRules(strings.Replace(RefundLimitRule, "minute", "month", 1)))
	april := time.Date(2026, time.April, 1, 0, 0, 0, 0, time.UTC).UnixMilli()
	r.InviteAndJoin(grant.Agent, "one")
	r.MustAccept(r.RefundProof("one", 500))

	r.Now = april - 1
	denied := r.SubmitExpect(pci.RejectFateViolation, r.RefundProof("one", 1))
	if above := denied.Ruling.Above; above == nil || int64(above.Resets) != april {
		t.Errorf("the last refund of March has the excess %+v, want a reset at %d", above, april)
	}

	r.Now = april
	r.MustAccept(r.RefundProof("one", 500))
}

func TestRuleLimit_IsExceededByInvalidAmount(t *testing.T) {
	r := NewAccessRig(t, WithRules(RefundLimitRule))
	r.JoinInstances("one")

	r.MustDeny(r.CallProof("one", "refund"), ReasonRuleDenies)
	r.MustDeny(r.CallProof("one", "refund", "amounts", map[string]any{"Amount": 1}), ReasonRuleDenies)
	r.MustDeny(r.RefundProof("one", -100), ReasonRuleDenies)
	r.MustDeny(r.RefundProof("one", 9_000_000_000), ReasonRuleDenies)
	r.SubmitExpect(pci.RejectSchema, r.CallProof("one", "refund", "amounts", map[string]any{"amount": "1"}))

	r.MustAccept(r.RefundProof("one", 500))
	r.MustDeny(r.RefundProof("one", 1), ReasonRuleDenies)
}

func TestRuleLimit_CountsApprovedCall(t *testing.T) {
	r := NewAccessRig(t, WithRules(strings.Replace(RefundLimitRule, "deny", "ask", 1)))
	r.InviteAndJoin(grant.Workstation, "one")

	r.MustAccept(r.RefundProof("one", 600, "approval", "click"))
	r.MustDeny(r.RefundProof("one", 1), "approval-needed")
}

func TestRules_ConditionIsClearedOnlyByIdenticalExpression(t *testing.T) {
	r := NewAccessRig(t, WithRules("- {name: large, deny: {tool: refund}, when: args.amount > 5}"))
	r.JoinInstances("one")
	clearingCallProof := func(text string) *pci.Envelope {
		return r.CallProof("one", "refund", "cleared", []any{effect.NewCondition("large", text).ID})
	}

	r.MustDeny(r.CallProof("one", "refund"), ReasonRuleDenies)
	r.MustDeny(clearingCallProof("args.amount > 50"), ReasonRuleDenies)
	r.MustAccept(clearingCallProof("args.amount > 5"))
}

func TestRules_TrialIsOnlyRecorded(t *testing.T) {
	r := NewAccessRig(t, WithRules("- {name: once, deny: {tool: mail}, above: {limit: 1, per: day}, trial: true}"))
	r.JoinInstances("one")

	for i, want := range [][]string{nil, {"once"}} {
		if got := r.SubmitExpect(pci.Success, r.CallProof("one", "mail")); !slices.Equal(got.Trials, want) {
			t.Errorf("call %d has the trials %q, want %q", i, got.Trials, want)
		}
	}
}

func TestRead_RequiresTool(t *testing.T) {
	r := NewAccessRig(t, WithRules(DenyMailRule))
	r.JoinInstances("one")

	r.SubmitExpect(pci.RejectSchema, r.CallProof("one", ""))
}
