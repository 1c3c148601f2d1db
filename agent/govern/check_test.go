package govern_test

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
)

func checkOnly(call *policy.Call) *policy.Call {
	call.CheckOnly = true
	return call
}

func TestCheckOnly_FilesRequestButUsesNoApproval(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)

	for _, home := range []*Home{region.newWorkstation(), region.newContainer()} {
		region.approve(home, wantHeld(t, home, checkOnly(refundInConversation(t, "alice", "")), ""))

		before := region.countSteps(home)
		for range 2 {
			wantVerdict(t, home, "a check of an approved call", checkOnly(refundInConversation(t, "alice", "")), effect.Allow)
			wantVerdict(t, home, "a check of a small refund", checkOnly(refundOf(t, 5)), effect.Allow)
		}
		if added := region.countSteps(home) - before; added != 0 {
			t.Errorf("the checks added %d steps to the ledger, want none", added)
		}

		if runs := countConcurrentRuns(t, refundInConversation(t, "alice", ""), home, home); runs != 1 {
			t.Errorf("after the checks, the approval ran %d calls, want 1", runs)
		}
	}
}

func TestCheckOnly_DoesNotCountTowardLimit(t *testing.T) {
	home := startRegionWithRules(t, `{name: once, ask: {tool: refund}, above: {limit: 1, per: day}}`).newWorkstation()

	for range 2 {
		if got := home.Before(t.Context(), checkOnly(refundOf(t, 5))); got.Verdict != effect.Deny || got.Approval != "" {
			t.Fatalf("a check under a limit gets %+v, want neither an allow nor a request", got)
		}
	}
	wantVerdict(t, home, "the first call after the checks", refundOf(t, 5), effect.Allow)

	wantHeld(t, home, refundOf(t, 6), "")
	wantHeld(t, home, checkOnly(refundOf(t, 6)), "")
}
