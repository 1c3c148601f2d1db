package govern_test

import (
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func TestADisclosedCommandRunsAfterARestartWithAnotherDescription(t *testing.T) {
	desk := deskWith(t, `{name: all, ask: {tool: Bash}}`)
	home := desk.workstation()
	succeed(t, home.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
	home = reopen(t, home)

	id := wantWait(t, home, callOf(t, "Bash", `{"command":"make <a","description":"Build"}`), "")
	if request := desk.request(home, id); !request.Disclosed {
		t.Fatalf("the request is %+v, want that the region has its input", request)
	}

	desk.approve(home, id)
	repeated := callOf(t, "Bash", `{"command":"make <a","description":"Compile"}`)
	wantVerdict(t, reopen(t, home), "the approved command", repeated, effect.Allow)
}

func TestAMaskHidesNoCallFromALimit(t *testing.T) {
	desk := deskWith(t,
		`{name: few, deny: {tool: refund}, when: "args.token.endsWith('eve')", above: {limit: 1, per: day}}`)
	home := desk.workstation()

	wantFinalDenial(t, home, callOf(t, "refund", `{"token":"account-of-eve"}`), "an argument that a rule reads")
	runCall(t, home, callOf(t, "refund", `{"token":"account-of-ada"}`))
}

func TestACallLeavesTheInboxWhenItsBreakerCloses(t *testing.T) {
	check.E2E(t)

	node := region(t, func(d *federation.Document) { d.Constitution.Breaker = settings.DefaultPolicy().Breaker })
	home := quietHome(t, node.URL)
	for range 40 {
		home.Before(t.Context(), command(t, deniedCommand))
	}
	flush(t, home)

	id := wantWait(t, home, command(t, "make"), "breaker")
	deskOf(t, node).request(home, id)
	kept, err := home.Approvals().PendingCall(callIDOf(id))
	succeed(t, err)

	asOperator(t, home, node, operate.ResetAgent(home.AgentID(bot), ""))
	runCall(t, home, command(t, "make"))
	if request, err := home.Approvals().State(t.Context(), kept); err != nil || request.State != "" {
		t.Errorf("the call has run, and its request is %q (%v), want none", request.State, err)
	}
}

func TestAPaymentNeedsAnInputButNoArguments(t *testing.T) {
	desk := deskWith(t, `{name: payments, ask: {what: money}}`)
	home := desk.workstation()
	wantFinalDenial(t, home, callOf(t, "refund_payment", "null"), "empty or unreadable")

	id := wantWait(t, home, callOf(t, "refund_payment", "{}"), "")
	desk.approve(home, id)
	wantVerdict(t, home, "the approved payment", callOf(t, "refund_payment", "{}"), effect.Allow)
}
