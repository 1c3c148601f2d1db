package integration_test

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
)

func TestKeyedCall_RepeatRequiresApproval(t *testing.T) {
	endings := map[string]func(*governtest.Home, *policy.Call) error{
		"it still runs": func(*governtest.Home, *policy.Call) error { return nil },
		"it succeeded": func(home *governtest.Home, call *policy.Call) error {
			return home.After(t.Context(), call, govern.Result{})
		},
		"it failed": func(home *governtest.Home, call *policy.Call) error {
			return home.After(t.Context(), call, govern.Result{Failed: true})
		},
		"it has no result": func(home *governtest.Home, call *policy.Call) error {
			return home.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session})
		},
	}

	region := startRegionWithRules(t, asksLarge)
	for name, end := range endings {
		first, second := region.newContainer(), region.newContainer()
		call := keyedRefund(t, name, 20)
		governtest.WantVerdict(t, first, name, call, effect.Allow)
		check.NoError(t, end(first, call))
		governtest.Flush(t, first)

		id := wantHeld(t, second, keyedRefund(t, name, 20), earlierMayRun)
		if got := region.findRequest(second, id).Key; got != call.Key {
			t.Errorf("%s: the approver reads the key %q, want %s", name, got, call.Key)
		}
		governtest.RunCall(t, second, keyedRefund(t, name+", a later step", 20))

		// An approval is for one repeat, even if it lasts an hour. A failure does not undo the first attempt.
		region.approve(second, id)
		repeat := keyedRefund(t, name, 20)
		governtest.WantVerdict(t, second, "an approved repeat", repeat, effect.Allow)
		check.NoError(t, second.After(t.Context(), repeat, govern.Result{Failed: true}))
		wantHeld(t, second, keyedRefund(t, name, 20), earlierMayRun)
	}
}

func TestKeyedCall_EarlierApprovalCoversNoRepeat(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, keyedRefund(t, "1", 900), ""))
	governtest.RunCall(t, home, keyedRefund(t, "1", 900))

	repeat := keyedRefund(t, "1", 900)
	repeat.CheckOnly = true
	wantHeld(t, home, repeat, earlierMayRun)
}

func TestKeyedCall_RepeatIsListedBesideRuleOfRegion(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, keyedRefund(t, "1", 900), ""))
	governtest.RunCall(t, home, keyedRefund(t, "1", 900))
	wantHeld(t, home, keyedRefund(t, "1", 900), earlierMayRun)
	governtest.Flush(t, home)

	ctx := client.AwaitIndex(t.Context(), func(wire.IndexLag) {})
	list, err := region.client.Calls("").List(ctx, wire.CallQuery{Verdict: string(outcome.Held)})
	check.NoError(t, err)

	var got []string
	for i := range list.Calls {
		got = append(got, describe.RulesOf(&list.Calls[i]))
	}
	if want := []string{"large, repeat", "large"}; !slices.Equal(got, want) {
		t.Errorf("the held calls have the rules %q, want %q", got, want)
	}
}

func TestKeyedCall_RepeatIsHeldOnWorkstation(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	governtest.RunCall(t, home, keyedRefund(t, "1", 20))
	wantHeld(t, home, keyedRefund(t, "1", 20), earlierMayRun)

	governtest.Flush(t, home)
	region.wantLogAgrees(home)
}

func TestKeyedCall_RepeatOnWorkstationGoesToTeam(t *testing.T) {
	region := startRegionWithRules(t, `{name: large, ask: {tool: refund}, when: "args.amount > 100", by: "team:finance"}`)
	home := region.newWorkstation()
	governtest.RunCall(t, home, keyedRefund(t, "", 20))

	// The first attempt files the request, and the second finds it.
	wantHeld(t, home, keyedRefund(t, "", 20), "team finance")
	request := region.findRequest(home, wantHeld(t, home, keyedRefund(t, "", 20), "team finance"))
	if _, err := request.Details(); err != nil {
		t.Errorf("the team cannot read the call: %v", err)
	}
}

// creditOf returns a new attempt of a call of the idempotent tool, as a model would retry it.
func creditOf(t *testing.T, amount, customer string) *policy.Call {
	call := governtest.NewCall(t, "credit", `{"amount":`+amount+`,"payment":"pi_3Nv0FGQ9RKHgCVdK1a2B3c4D"}`)
	call.Session = store.NewID()
	call.Conversation = ticketName
	call.Context = governtest.NewCall(t, "", `{"customer":"`+customer+`"}`).Input
	call.Key = call.KeyFor("bot")
	return call
}

// wantAllowed returns the ticket of a call that must be allowed.
func wantAllowed(t *testing.T, home *governtest.Home, call *policy.Call, wantEarlier int64) *record.Ticket {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Allow || got.Ticket == nil {
		t.Fatalf("%s gets %+v, want that the region allows it", call.Input.Canonical(), got)
	}
	if got.Ticket.Earlier != wantEarlier {
		t.Errorf("%s has the earlier entry %d, want %d", call.Input.Canonical(), got.Ticket.Earlier, wantEarlier)
	}
	return got.Ticket
}

func TestKeyedCall_RetryIsNotCharged(t *testing.T) {
	avoidMidnight()
	region := startRegionWithRules(t, `{name: daily, deny: {tool: credit}, above: {sum: amount, limit: 100, per: day}}`)
	first := wantAllowed(t, region.newContainer(), creditOf(t, "90.0", "ada"), 0)
	if input := first.Attachments[0].Text + first.Attachments[1].Text; !strings.Contains(input, `90,"payment":"pi_3Nv0FG`) {
		t.Errorf("the bundle would have %s, want the exact arguments", input)
	}

	wantAllowed(t, region.newContainer(), creditOf(t, "90", "ada"), first.Entry)
	wantAllowed(t, region.newContainer(), creditOf(t, "90.00", "another context"), first.Entry)
	wantFinalDenial(t, region.newContainer(), creditOf(t, "90.5", "ada"), "limit")
}

func TestKeyedCall_RetryReusesApproval(t *testing.T) {
	region := startRegionWithRules(t, `{name: large, ask: {tool: credit}, when: "args.amount > 100"}`)
	network := &lossyNetwork{}
	home := region.newContainerThrough(network)
	region.approve(home, wantHeld(t, home, creditOf(t, "900.0", "ada"), ""))

	network.losesReceipts.Store(true)
	wantRetryable(t, home, creditOf(t, "900", "ada"), "did not run")
	network.losesReceipts.Store(false)

	for attempt := range 3 {
		if got := region.newContainer().Before(t.Context(), creditOf(t, "900", "ada")); got.Verdict != effect.Allow {
			t.Fatalf("retry %d gets %+v, want that it needs no person", attempt, got)
		}
	}
}

const outsideRule = `{name: outside-target, ask: {origin: outside}}`

// orderCredit is a call whose only target is an order.
func orderCredit(t *testing.T, amount string) *policy.Call {
	call := governtest.NewCall(t, "credit", `{"amount":`+amount+`,"order":"ORD-3fa81c07"}`)
	call.Session, call.Conversation = store.NewID(), ticketName
	call.Key = call.KeyFor("bot")
	return call
}

func readOrderInProse(t *testing.T, home *governtest.Home) {
	lookup := governtest.NewCall(t, "find_order", `{}`)
	lookup.Conversation = ticketName
	home.Before(t.Context(), lookup)
	check.NoError(t, home.After(t.Context(), lookup, govern.Result{Output: []byte(`"The last order is ORD-3fa81c07."`)}))
}

func TestKeyedCall_RejectionWithdrawsRequestsOfBothOrigins(t *testing.T) {
	for _, knowsOrigin := range []bool{false, true} {
		region := startRegionWithRules(t, `{name: large, ask: {tool: credit}, when: "args.amount > 100"}`, outsideRule)
		home := region.newContainer()
		plain := wantHeld(t, home, orderCredit(t, "900"), "")
		readOrderInProse(t, home)
		marked := wantHeld(t, home, orderCredit(t, "900"), "")

		other := region.newContainer()
		if got := wantHeld(t, other, orderCredit(t, "900"), ""); !governtest.IsSameRequest(got, plain) {
			t.Errorf("a new instance waits for the approval %s, want %s", got, plain)
		}
		region.approve(home, plain)
		region.approve(home, marked)

		rejecting := other
		if knowsOrigin {
			rejecting = home
		}
		rejected := orderCredit(t, "900")
		rejected.Rejected = true
		rejecting.Before(t.Context(), rejected)
		wantHeld(t, other, orderCredit(t, "900"), "")
	}
}

func TestKeyedCall_RetryReusesApprovalOfUntrustedTarget(t *testing.T) {
	region := startRegionWithRules(t, `{name: large, ask: {tool: credit}, when: "args.amount > 100"}`, outsideRule)
	home := region.newContainer()

	readOrderInProse(t, home)

	// A new instance has not seen that result.
	id := wantHeld(t, home, orderCredit(t, "900"), "")
	if got := wantHeld(t, region.newContainer(), orderCredit(t, "900"), ""); !governtest.IsSameRequest(got, id) {
		t.Errorf("a new instance waits for the approval %s, want %s", got, id)
	}

	region.approve(home, id)
	call := orderCredit(t, "900")
	first := wantAllowed(t, home, call, 0)
	check.NoError(t, home.After(t.Context(), call, govern.Result{Failed: true}))

	wantAllowed(t, home, orderCredit(t, "900"), first.Entry)
	wantAllowed(t, region.newContainer(), orderCredit(t, "900"), first.Entry)
}

// A hook's call may come from a transcript, in which a denied call has a result too.
func TestKeyedCall_ResultOfHookVouchesForNoTarget(t *testing.T) {
	home := startRegionWithRules(t, outsideRule).newContainer()
	readOrderInProse(t, home)

	denied := orderCredit(t, "20")
	denied.Event, denied.Key = "PostToolUse", ""
	check.NoError(t, home.After(t.Context(), denied, govern.Result{Output: []byte(`"bizra denied this call."`)}))
	wantHeld(t, home, orderCredit(t, "20"), "outside-target")
}

func TestKeyedCall_ErrorThatNamesTargetHoldsNoRetry(t *testing.T) {
	home := startRegionWithRules(t, outsideRule).newContainer()

	call := orderCredit(t, "20")
	first := wantAllowed(t, home, call, 0)
	timeout := govern.Result{Failed: true, Output: []byte(`"The bank sent no response for ORD-3fa81c07. Try ORD-3fa81c07-b."`)}
	check.NoError(t, home.After(t.Context(), call, timeout))

	wantAllowed(t, home, orderCredit(t, "20"), first.Entry)

	another := orderCredit(t, "20")
	another.Input = governtest.NewCall(t, "", `{"amount":20,"order":"ORD-3fa81c07-b"}`).Input
	another.Key = another.KeyFor("bot")
	wantHeld(t, home, another, "outside-target")
}

// The person at a workstation approves the machine's own copy of the call.
func TestKeyedCall_CopyBindsSignedInput(t *testing.T) {
	region := startRegionWithRules(t, `{name: large, ask: {tool: credit}}`)
	home := region.newWorkstation()
	request := region.findRequest(home, wantHeld(t, home, creditOf(t, "900.0", "ada"), ""))

	kept := check.Must(approval.NewManager(home.Home).PendingCall(request.Call))
	if got, _ := kept.BoundFields(); got != request.Bound {
		t.Errorf("the copy binds %s, but the region has %s", got, request.Bound)
	}
}

func TestKeyedCall_OtherToolHasKeyOnlyWithStep(t *testing.T) {
	home := startRegionWithRules(t, asksLarge).newContainer()
	for step, wantKey := range map[string]bool{"": false, "notify": true} {
		for attempt := range 2 {
			call := governtest.NewCall(t, "notify", `{"to":"ada"}`)
			call.Conversation = ticketName
			call.Step = step
			call.Key = call.KeyFor("bot")

			got := home.Before(t.Context(), call)
			if got.Verdict != effect.Allow || (got.Key != "") != wantKey {
				t.Errorf("attempt %d in step %q gets %+v, want it allowed, with a key: %t", attempt, step, got, wantKey)
			}
		}
	}
}

func TestKeyedCall_RunsOnOneOfManyInstances(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	decisions := make([]govern.Decision, 8)
	start := make(chan struct{})

	var instances sync.WaitGroup
	for i := range decisions {
		home, call := region.newContainer(), keyedRefund(t, "1", 20)
		instances.Go(func() {
			<-start
			decisions[i] = home.Before(t.Context(), call)
		})
	}
	close(start)
	instances.Wait()

	notHeld := slices.DeleteFunc(decisions, func(d govern.Decision) bool { return d.Approval != "" })
	if len(notHeld) != 1 || notHeld[0].Verdict != effect.Allow {
		t.Errorf("these attempts are not held: %+v; want exactly one, which runs", notHeld)
	}
}
