package integration_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

// keylessRefund returns a refund in a new session, without a conversation.
func keylessRefund(t *testing.T, amount int, scope string) *policy.Call {
	call := governtest.NewCall(t, "refund", fmt.Sprintf(`{"amount":%d}`, amount))
	call.Session = store.NewID()
	call.Scope = scope
	return call
}

func TestKeylessRepeat_IsLabeledAndGoesToTeam(t *testing.T) {
	region := startRegionWithRules(t, `{name: large, ask: {tool: refund}, when: "args.amount > 100", by: "team:finance"}`)
	for name, home := range map[string]*governtest.Home{
		"workstation": region.newWorkstation(), "container": region.newContainer(),
	} {
		first := keylessRefund(t, 20, "")
		governtest.WantVerdict(t, home, "the first payment", first, effect.Allow)
		id := wantHeld(t, home, keylessRefund(t, 20, ""), "team finance")
		check.NoError(t, home.After(t.Context(), first, govern.Result{}))

		shown := operate.NewPendingCall(region.findRequest(home, id))
		if shown.Summary != "REPEAT of refund amount=20" || !slices.Equal(shown.By, []string{"team:finance"}) {
			t.Errorf("%s: the request is %q for %v, want a repeat for the team", name, shown.Summary, shown.By)
		}
		region.wantLogAgrees(home)
	}
}

func TestKeylessRepeat_RunsOnceForEachApproval(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	governtest.RunCall(t, home, keylessRefund(t, 20, ""))
	id := wantHeld(t, home, keylessRefund(t, 20, ""), earlierMayRun)
	check.Equal(t, check.Must(home.Approvals().PendingCall(governtest.CallIDOf(id))).Rule, "repeat")
	region.approve(home, id)

	repeat := keylessRefund(t, 20, "")
	governtest.WantVerdict(t, home, "the approved repeat", repeat, effect.Allow)
	governtest.WantVerdict(t, home, "its duplicate", repeat, effect.Allow)
	check.NoError(t, home.After(t.Context(), repeat, govern.Result{}))

	wantHeld(t, home, keylessRefund(t, 20, ""), earlierMayRun)
}

func TestScope_KeepsApprovalFromOtherRuns(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	region.approve(home, wantHeld(t, home, keylessRefund(t, 900, "alice"), ""))

	wantHeld(t, home, keylessRefund(t, 900, "bob"), "")
	governtest.RunCall(t, home, keylessRefund(t, 900, "alice"))
}

func TestScope_SecondApprovedPaymentIsHeldAsRepeat(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	first, second := region.newContainer(), region.newContainer()
	region.approve(first, wantHeld(t, first, keylessRefund(t, 900, "run 1"), ""))
	region.approve(second, wantHeld(t, second, keylessRefund(t, 900, "run 2"), ""))

	// A bank that stores keys would take another customer's payment for a retry.
	paid := first.Before(t.Context(), keylessRefund(t, 900, "run 1"))
	if paid.Verdict != effect.Allow || paid.Key != "" || len(paid.Ticket.Attachments) != 1 {
		t.Errorf("the first payment gets %+v, want that it runs, with its input and without a key", paid)
	}
	wantHeld(t, second, keylessRefund(t, 900, "run 2"), earlierMayRun)
}

func TestGatewayUser_OwnsApprovalThatSDKShares(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	atGateway := func(user string) *policy.Call {
		call := keylessRefund(t, 900, "")
		call.Event = policy.EventGateway
		call.User = user
		return call
	}
	region.approve(home, wantHeld(t, home, atGateway("alice"), ""))
	region.approve(home, wantHeld(t, home, atGateway("bob"), ""))
	wantHeld(t, home, atGateway("eve"), "")

	for _, user := range []string{"alice", "bob"} {
		governtest.WantVerdict(t, home, user+" at the gateway", atGateway(user), effect.Allow)
		governtest.RunCall(t, home, keylessRefund(t, 900, "run of "+user))
	}
}

func TestScope_PaymentOverLimitIsRequestedOnce(t *testing.T) {
	avoidMidnight()
	region := startRegionWithRules(t, `{name: daily, ask: {tool: refund}, above: {sum: amount, limit: 100, per: day}}`)
	first, second := region.newContainer(), region.newContainer()
	governtest.RunCall(t, first, keylessRefund(t, 90, "run 0"))

	id := wantHeld(t, first, keylessRefund(t, 60, "run 1"), "")
	check.Equal(t, wantHeld(t, second, keylessRefund(t, 60, "run 2"), ""), id)

	region.approve(first, id)
	governtest.RunCall(t, first, keylessRefund(t, 60, "run 1"))
	wantHeld(t, second, keylessRefund(t, 60, "run 2"), "")
}

func TestKeylessRepeat_BindsOtherInstances(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	first, second := region.newContainer(), region.newContainer()
	governtest.RunCall(t, first, keylessRefund(t, 20, ""))
	id := wantHeld(t, first, keylessRefund(t, 20, ""), earlierMayRun)

	check.Equal(t, wantHeld(t, second, keylessRefund(t, 20, ""), earlierMayRun), id)
	region.approve(second, id)
	governtest.RunCall(t, second, keylessRefund(t, 20, ""))
}
