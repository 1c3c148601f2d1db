package govern_test

import (
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApproval_IgnoresDescriptionOfDisclosedCommand(t *testing.T) {
	region := startRegionWithRules(t, `{name: all, ask: {tool: Bash}}`)
	home := region.newWorkstation()
	check.NoError(t, home.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
	home = reopen(t, home)

	id := wantHeld(t, home, newCall(t, "Bash", `{"command":"make <a","description":"Build"}`), "")
	if request := region.findRequest(home, id); !request.Disclosed {
		t.Fatalf("the request is %+v, want that the region has its input", request)
	}

	region.approve(home, id)
	repeated := newCall(t, "Bash", `{"command":"make <a","description":"Compile"}`)
	wantVerdict(t, reopen(t, home), "the approved command", repeated, effect.Allow)
}

func TestLimit_CannotBeEvadedByMaskedArgument(t *testing.T) {
	region := startRegionWithRules(t,
		`{name: few, deny: {tool: refund}, when: "args.token.endsWith('eve')", above: {limit: 1, per: day}}`)
	home := region.newWorkstation()

	wantFinalDenial(t, home, newCall(t, "refund", `{"token":"account-of-eve"}`), "an argument that a rule reads")
	runCall(t, home, newCall(t, "refund", `{"token":"account-of-ada"}`))
}

func TestRequest_EndsWhenBreakerCloses(t *testing.T) {
	check.E2E(t)

	node := startRegion(t, func(d *federation.Document) { d.Constitution.Breaker = settings.DefaultPolicy().Breaker })
	home := newManualHome(t, node.URL)
	for range 40 {
		home.Before(t.Context(), bashCall(t, deniedCommand))
	}
	flush(t, home)

	id := wantHeld(t, home, bashCall(t, "make"), "breaker")
	connectToRegion(t, node).findRequest(home, id)
	kept, err := home.Approvals().PendingCall(callIDOf(id))
	check.NoError(t, err)

	submitAsOperator(t, home, node, operate.ResetAgent(home.AgentID(bot), ""))
	runCall(t, home, bashCall(t, "make"))
	if request, err := home.Approvals().State(t.Context(), kept); err != nil || request.State != "" {
		t.Errorf("the call has run, and its request is %q (%v), want none", request.State, err)
	}
}

func TestApproval_PaymentNeedsInputButNoArguments(t *testing.T) {
	region := startRegionWithRules(t, `{name: payments, ask: {what: money}}`)
	home := region.newWorkstation()
	wantFinalDenial(t, home, newCall(t, "refund_payment", "null"), "empty or unreadable")

	id := wantHeld(t, home, newCall(t, "refund_payment", "{}"), "")
	region.approve(home, id)
	wantVerdict(t, home, "the approved payment", newCall(t, "refund_payment", "{}"), effect.Allow)
}
