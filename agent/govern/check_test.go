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

func TestACheckFilesARequestAndUsesNoApproval(t *testing.T) {
	desk := deskWith(t, asksLarge)

	for _, home := range []*testHome{desk.workstation(), desk.replica()} {
		desk.approve(home, wantWait(t, home, checkOnly(refundIn(t, "alice", "")), ""))

		before := desk.steps(home)
		for range 2 {
			wantVerdict(t, home, "a check of an approved call", checkOnly(refundIn(t, "alice", "")), effect.Allow)
			wantVerdict(t, home, "a check of a small refund", checkOnly(refundOf(t, 5)), effect.Allow)
		}
		if added := desk.steps(home) - before; added != 0 {
			t.Errorf("the checks added %d steps to the ledger, want none", added)
		}

		if runs := runsAtOnce(t, refundIn(t, "alice", ""), home, home); runs != 1 {
			t.Errorf("after the checks, the approval ran %d calls, want 1", runs)
		}
	}
}

func TestACheckUsesNoLimit(t *testing.T) {
	home := deskWith(t, `{name: once, ask: {tool: refund}, above: {limit: 1, per: day}}`).workstation()

	for range 2 {
		if got := home.Before(t.Context(), checkOnly(refundOf(t, 5))); got.Verdict != effect.Deny || got.Approval != "" {
			t.Fatalf("a check under a limit gets %+v, want neither an allow nor a request", got)
		}
	}
	wantVerdict(t, home, "the first call after the checks", refundOf(t, 5), effect.Allow)

	wantWait(t, home, refundOf(t, 6), "")
	wantWait(t, home, checkOnly(refundOf(t, 6)), "")
}
