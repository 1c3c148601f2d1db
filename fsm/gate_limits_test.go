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

// withLayer gives the federation these rules, in YAML.
func withLayer(rules string) func(*federation.Document) {
	return func(d *federation.Document) { d.Constitution = fsmtest.Constitution("version: 4\nrules:\n" + rules) }
}

// calls opens a session for the agent with a key, and returns a proof that calls a tool in it.
func (h *gatehouse) calls(label, tool string, more ...any) *pci.Envelope {
	h.t.Helper()
	session := fmt.Sprint("s", h.signed)
	opened := h.want(pci.Success, h.works(label))

	sender := h.fed.Agent(h.agent(label).ID, h.now)
	sender.Key = fsmtest.Key(label)
	step := to(session, "computing", append(more, "tool", tool)...)
	return sender.Sign(action.SessionTransition, step, opened.Head, h.fresh)
}

func (h *gatehouse) refunds(label string, amount int64, more ...any) *pci.Envelope {
	h.t.Helper()
	return h.calls(label, "refund", append(more, "amounts", map[string]any{"amount": amount * effect.AmountUnit})...)
}

// replicas admits agents with one invitation.
func (h *gatehouse) replicas(labels ...string) {
	h.t.Helper()
	h.accepted(h.invites(pods(grant.Agent)))
	for _, label := range labels {
		h.accepted(h.joins("pods", grant.Agent, label))
	}
}

const (
	ruleDenies   = "fate-rule-denies"
	refundsLimit = "- {name: refunds, deny: {tool: refund}, above: {sum: amount, limit: 500, per: minute}}"
)

func TestReplicasShareALimit(t *testing.T) {
	h := newGatehouse(t, withLayer(refundsLimit))
	h.replicas("one", "two")
	h.admit(grant.Agent, "other")

	both := h.submit(h.refunds("one", 300), h.refunds("two", 300))
	if !both[0].Accepted() || both[1].Reason != ruleDenies {
		t.Fatalf("two refunds of 300 in one command got %v and %v, want only the first", both[0].Code, both[1].Code)
	}
	if above := both[1].Ruling.Above; above == nil || above.Used != 300*effect.AmountUnit {
		t.Errorf("the receipt has the excess %+v, want 300 used", above)
	}

	// The denied refund has counted nothing, and another agent has a limit of its own.
	h.accepted(h.refunds("two", 200), h.refunds("other", 500))

	h.accepted(h.releases("one"), h.joins("pods", grant.Agent, "restarted"))
	h.refuses(h.refunds("restarted", 1), ruleDenies)

	h.now += minute
	h.accepted(h.refunds("restarted", 500))
}

func TestMonthlyLimitResetsWithTheCalendarMonth(t *testing.T) {
	h := newGatehouse(t, withLayer(strings.Replace(refundsLimit, "minute", "month", 1)))
	april := time.Date(2026, time.April, 1, 0, 0, 0, 0, time.UTC).UnixMilli()
	h.admit(grant.Agent, "one")
	h.accepted(h.refunds("one", 500))

	h.now = april - 1
	denied := h.want(pci.RejectFateViolation, h.refunds("one", 1))
	if above := denied.Ruling.Above; above == nil || int64(above.Resets) != april {
		t.Errorf("the last refund of March has the excess %+v, want a reset at %d", above, april)
	}

	h.now = april
	h.accepted(h.refunds("one", 500))
}

func TestAnAmountThatIsNotValidExceedsTheLimit(t *testing.T) {
	h := newGatehouse(t, withLayer(refundsLimit))
	h.replicas("one")

	h.refuses(h.calls("one", "refund"), ruleDenies)
	h.refuses(h.calls("one", "refund", "amounts", map[string]any{"Amount": 1}), ruleDenies)
	h.refuses(h.refunds("one", -100), ruleDenies)
	h.refuses(h.refunds("one", 9_000_000_000), ruleDenies)
	h.want(pci.RejectSchema, h.calls("one", "refund", "amounts", map[string]any{"amount": "1"}))

	h.accepted(h.refunds("one", 500))
	h.refuses(h.refunds("one", 1), ruleDenies)
}

func TestAnApprovedCallCountsToo(t *testing.T) {
	h := newGatehouse(t, withLayer(strings.Replace(refundsLimit, "deny", "ask", 1)))
	h.admit(grant.Workstation, "one")

	h.accepted(h.refunds("one", 600, "approval", "click"))
	h.refuses(h.refunds("one", 1), "approval-needed")
}

func TestOnlyTheSameTextClearsACondition(t *testing.T) {
	h := newGatehouse(t, withLayer("- {name: large, deny: {tool: refund}, when: args.amount > 5}"))
	h.replicas("one")
	clears := func(text string) *pci.Envelope {
		return h.calls("one", "refund", "cleared", []any{effect.NewCondition("large", text).ID})
	}

	h.refuses(h.calls("one", "refund"), ruleDenies)
	h.refuses(clears("args.amount > 50"), ruleDenies)
	h.accepted(clears("args.amount > 5"))
}

func TestARuleOnTrialIsOnlyRecorded(t *testing.T) {
	h := newGatehouse(t, withLayer("- {name: once, deny: {tool: mail}, above: {limit: 1, per: day}, trial: true}"))
	h.replicas("one")

	for i, want := range [][]string{nil, {"once"}} {
		if got := h.want(pci.Success, h.calls("one", "mail")); !slices.Equal(got.Trials, want) {
			t.Errorf("call %d has the trials %q, want %q", i, got.Trials, want)
		}
	}
}

func TestACallNeedsATool(t *testing.T) {
	h := newGatehouse(t, withLayer(noMail))
	h.replicas("one")

	h.want(pci.RejectSchema, h.calls("one", ""))
}
