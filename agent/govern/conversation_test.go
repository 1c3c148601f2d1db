package govern_test

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/client"
)

// refundInConversation returns an SDK's refund of 150 in a new session. The conversation and the context's user may be "".
func refundInConversation(t *testing.T, conversation, user string) *policy.Call {
	t.Helper()
	call := refundOf(t, 150)
	call.Session = store.NewID()
	call.Conversation = conversation
	if user != "" {
		call.Context = newCall(t, "", `{"user":"`+user+`"}`).Input
	}
	return call
}

// passGateway lets a call wait at the gateway, approves it, and repeats it there.
func (r *testRegion) passGateway(home *Home, call *policy.Call) {
	r.t.Helper()
	call.Event = policy.EventGateway
	r.approve(home, wantHeld(r.t, home, call, ""))
	wantVerdict(r.t, home, "at the gateway, with its approval", call, effect.Allow)
}

func TestApproval_IsBoundToConversation(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	workstation := region.newWorkstation()

	for asking, resuming := range map[*Home]*Home{workstation: workstation, region.newContainer(): region.newContainer()} {
		region.approve(asking, wantHeld(t, asking, refundInConversation(t, "alice", ""), ""))
		wantHeld(t, resuming, refundInConversation(t, "", ""), "")

		ofBob := region.findRequest(resuming, wantHeld(t, resuming, refundInConversation(t, "bob", ""), ""))
		region.mustAccept(region.client.Reject(t.Context(), ofBob, "not for Bob", client.Operator(region.node.Operator)))
		wantFinalDenial(t, asking, refundInConversation(t, "bob", ""), "not for Bob")
		wantHeld(t, asking, refundInConversation(t, "carol", ""), "")

		if runs := countConcurrentRuns(t, refundInConversation(t, "alice", ""), resuming, resuming); runs != 1 {
			t.Errorf("Alice's approval ran %d calls in her conversation, want 1", runs)
		}
	}
}

func TestGatewayThenSDK_MatchByConversationAndContext(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()

	for differing, callFor := range map[string]func(string) *policy.Call{
		"conversation": func(name string) *policy.Call { return refundInConversation(t, name, "") },
		"context":      func(name string) *policy.Call { return refundInConversation(t, "", name+" & co") },
	} {
		region.passGateway(home, callFor("alice"))
		region.passGateway(home, callFor("bob"))
		wantVerdict(t, home, "another "+differing, callFor("eve"), effect.Deny)

		before := region.countSteps(home)
		wantVerdict(t, home, "Alice's "+differing, callFor("alice"), effect.Allow)
		wantVerdict(t, home, "Bob's "+differing, callFor("bob"), effect.Allow)
		if added := region.countSteps(home) - before; added != 0 {
			t.Errorf("%s: the SDK added %d steps to the gateway's, want none", differing, added)
		}
	}
}

func TestGatewayThenSDK_ToleratesMissingConversationButNotContext(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()

	inThread := refundInConversation(t, "thread", "")
	inThread.Session = "ticket"

	for _, test := range []struct {
		name         string
		gateway, sdk *policy.Call
		want         effect.Verdict
	}{
		{"only the gateway has a name", refundInConversation(t, "alice", ""), refundInConversation(t, "", ""), effect.Allow},
		{"only the SDK has a name", refundInConversation(t, "", ""), refundInConversation(t, "alice", ""), effect.Allow},
		{"the gateway has the SDK's session", refundInConversation(t, "ticket", ""), inThread, effect.Allow},
		{"the SDK lacks the context", refundInConversation(t, "", "alice"), refundInConversation(t, "", ""), effect.Deny},
	} {
		region.passGateway(home, test.gateway)
		wantVerdict(t, home, test.name, test.sdk, test.want)
	}
}

// An agent writes into the store that the gateway's call for Alice has the ids of another one.
func TestGatewayThenSDK_ForgedPendingCallMovesNoApproval(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	region.passGateway(home, refundInConversation(t, "alice", "alice"))

	for call, want := range map[*policy.Call]bool{
		refundInConversation(t, "alice", "alice"): true,
		refundInConversation(t, "alice", "eve"):   false,
		refundInConversation(t, "eve", "alice"):   false,
	} {
		att, inquiry := newInquiry(t, home, call)
		updateStore(t, home, func(tx *store.Tx) {
			forged := decodePendingCalls(t, tx.PendingOffered("refund"))[0]
			forged.Record = store.NewID()
			forged.Key = att.Pending.Key
			forged.CLI = call.Session
			forgePendingCall(tx, forged)
		})

		if got := sharesApproval(t, att, inquiry); got != want {
			t.Errorf("%s with %s shares the approval: %v, want %v", call.Conversation, call.Context.Canonical(), got, want)
		}
	}
}
