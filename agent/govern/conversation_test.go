package govern_test

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/client"
)

// refundIn returns an SDK's refund of 150 in a new session. The conversation and the context's user may be "".
func refundIn(t *testing.T, conversation, user string) *policy.Call {
	t.Helper()
	call := refundOf(t, 150)
	call.Session = store.NewID()
	call.Conversation = conversation
	if user != "" {
		call.Context = callOf(t, "", `{"user":"`+user+`"}`).Input
	}
	return call
}

// passGateway lets a call wait at the gateway, approves it, and repeats it there.
func (d *desk) passGateway(home *testHome, call *policy.Call) {
	d.t.Helper()
	call.Event = policy.EventGateway
	d.approve(home, wantWait(d.t, home, call, ""))
	wantVerdict(d.t, home, "at the gateway, with its approval", call, effect.Allow)
}

func TestADecisionIsForOneConversation(t *testing.T) {
	desk := deskWith(t, asksLarge)
	workstation := desk.workstation()

	for asking, resuming := range map[*testHome]*testHome{workstation: workstation, desk.replica(): desk.replica()} {
		desk.approve(asking, wantWait(t, asking, refundIn(t, "alice", ""), ""))
		wantWait(t, resuming, refundIn(t, "", ""), "")

		ofBob := desk.request(resuming, wantWait(t, resuming, refundIn(t, "bob", ""), ""))
		desk.accepted(desk.region.Reject(t.Context(), ofBob, "not for Bob", client.Operator(desk.node.Operator)))
		wantFinalDenial(t, asking, refundIn(t, "bob", ""), "not for Bob")
		wantWait(t, asking, refundIn(t, "carol", ""), "")

		if runs := runsAtOnce(t, refundIn(t, "alice", ""), resuming, resuming); runs != 1 {
			t.Errorf("Alice's approval ran %d calls in her conversation, want 1", runs)
		}
	}
}

func TestAnSDKFindsItsOwnCallAtTheGateway(t *testing.T) {
	desk := deskWith(t, asksLarge)
	home := desk.workstation()

	for differing, callFor := range map[string]func(string) *policy.Call{
		"conversation": func(name string) *policy.Call { return refundIn(t, name, "") },
		"context":      func(name string) *policy.Call { return refundIn(t, "", name+" & co") },
	} {
		desk.passGateway(home, callFor("alice"))
		desk.passGateway(home, callFor("bob"))
		wantVerdict(t, home, "another "+differing, callFor("eve"), effect.Deny)

		before := desk.steps(home)
		wantVerdict(t, home, "Alice's "+differing, callFor("alice"), effect.Allow)
		wantVerdict(t, home, "Bob's "+differing, callFor("bob"), effect.Allow)
		if added := desk.steps(home) - before; added != 0 {
			t.Errorf("%s: the SDK added %d steps to the gateway's, want none", differing, added)
		}
	}
}

func TestWhatAnApprovalAtTheGatewayCovers(t *testing.T) {
	desk := deskWith(t, asksLarge)
	home := desk.workstation()

	inThread := refundIn(t, "thread", "")
	inThread.Session = "ticket"

	for _, test := range []struct {
		name         string
		gateway, sdk *policy.Call
		want         effect.Verdict
	}{
		{"only the gateway has a name", refundIn(t, "alice", ""), refundIn(t, "", ""), effect.Allow},
		{"only the SDK has a name", refundIn(t, "", ""), refundIn(t, "alice", ""), effect.Allow},
		{"the gateway has the SDK's session", refundIn(t, "ticket", ""), inThread, effect.Allow},
		{"the SDK lacks the context", refundIn(t, "", "alice"), refundIn(t, "", ""), effect.Deny},
	} {
		desk.passGateway(home, test.gateway)
		wantVerdict(t, home, test.name, test.sdk, test.want)
	}
}

// An agent writes into the store that the gateway's call for Alice has the ids of another one.
func TestAForgedNoteMovesNoApprovalToAnotherCustomer(t *testing.T) {
	desk := deskWith(t, asksLarge)
	home := desk.workstation()
	desk.passGateway(home, refundIn(t, "alice", "alice"))

	for call, want := range map[*policy.Call]bool{
		refundIn(t, "alice", "alice"): true,
		refundIn(t, "alice", "eve"):   false,
		refundIn(t, "eve", "alice"):   false,
	} {
		att := home.NewAttempt(t, call)
		change(t, home, func(tx *store.Tx) {
			forged := pendingCalls(t, tx.PendingOffered("refund"))[0]
			forged.Record = store.NewID()
			forged.Key = att.Pending.Key
			forged.CLI = call.Session
			forge(tx, forged)
		})

		if got := sharesApproval(t, home, att); got != want {
			t.Errorf("%s with %s shares the approval: %v, want %v", call.Conversation, call.Context.Canonical(), got, want)
		}
	}
}
