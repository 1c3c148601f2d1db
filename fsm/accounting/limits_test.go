package accounting_test

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

func TestRuleLimit_IsSharedByInstances(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.RefundLimitRule))
	r.JoinInstances("one", "two")
	r.InviteAndJoin(grant.Agent, "other")

	both := r.Submit(r.RefundProof("one", 300), r.RefundProof("two", 300))
	if !both[0].Accepted() || both[1].Reason != fsmrig.ReasonRuleDenies {
		t.Fatalf("two refunds of 300 in one command got %v and %v, want only the first", both[0].Code, both[1].Code)
	}
	if above := both[1].Ruling.Above; above == nil || above.Used != 300*effect.AmountUnit {
		t.Errorf("the receipt has the excess %+v, want 300 used", above)
	}

	// The denied refund has counted nothing, and another agent has a limit of its own.
	r.MustAccept(r.RefundProof("two", 200), r.RefundProof("other", 500))

	r.MustAccept(r.ReleaseProof("one"), r.JoinProof("pods", grant.Agent, "restarted"))
	r.MustDeny(r.RefundProof("restarted", 1), fsmrig.ReasonRuleDenies)

	r.Now += fsmrig.Minute
	r.MustAccept(r.RefundProof("restarted", 500))
}

func TestRuleLimit_ResetsWithCalendarMonth(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(strings.Replace(fsmrig.RefundLimitRule, "minute", "month", 1)))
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
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.RefundLimitRule))
	r.JoinInstances("one")

	r.MustDeny(r.CallProof("one", "refund"), fsmrig.ReasonRuleDenies)
	r.MustDeny(r.CallProof("one", "refund", "amounts", map[string]any{"Amount": 1}), fsmrig.ReasonRuleDenies)
	r.MustDeny(r.RefundProof("one", -100), fsmrig.ReasonRuleDenies)
	r.MustDeny(r.RefundProof("one", 9_000_000_000), fsmrig.ReasonRuleDenies)
	r.SubmitExpect(pci.RejectSchema, r.CallProof("one", "refund", "amounts", map[string]any{"amount": "1"}))

	r.MustAccept(r.RefundProof("one", 500))
	r.MustDeny(r.RefundProof("one", 1), fsmrig.ReasonRuleDenies)
}

func TestRuleLimit_CountsApprovedCall(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(strings.Replace(fsmrig.RefundLimitRule, "deny", "ask", 1)))
	r.InviteAndJoin(grant.Workstation, "one")

	r.MustAccept(r.RefundProof("one", 600, "approval", "prompt"))
	r.MustDeny(r.RefundProof("one", 1), "approval-needed")
}

func TestRuleLimit_KeepsCountWhenChanged(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.JoinInstances("one")
	r.MustAccept(r.SetRulesProof(fsmrig.RefundLimitRule))
	r.MustAccept(r.RefundProof("one", 500))

	r.MustAccept(r.SetRulesProof(strings.Replace(fsmrig.RefundLimitRule, "500", "600", 1)))
	r.MustDeny(r.RefundProof("one", 101), fsmrig.ReasonRuleDenies)
	r.MustAccept(r.RefundProof("one", 100))
}

func TestRuleLimit_UnreadableCountStopsMachine(t *testing.T) {
	r := &fsmrig.AccessRig{Rig: fsmrig.New(t, fsmtest.New(1, 1, fsmrig.WithRules(fsmrig.RefundLimitRule)))}
	r.JoinInstances("one")
	r.MustAccept(r.RefundProof("one", 500))
	command := fsm.EncodeProofs(r.Now, [][]byte{r.RefundProof("one", 1).Canonical()})

	tallies := r.Records("Scounted/")
	tallies[0].Value = []byte{0xff}
	if err := r.Store.Commit(tallies); err != nil {
		t.Fatal(err)
	}
	r.OpenMachine()

	if got, err := r.Machine.Apply([]fsm.Command{{Index: r.Index + 1, Term: 1, Data: command}}); err == nil {
		t.Errorf("a refund with a damaged tally got %+v, want an error", got)
	}
}

func TestDenialLimit_AppliesPerAgentAndKind(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Lenient))
	a, b := r.RegisterAgent("alice"), r.RegisterAgent("bob")
	low := func(d *pci.Draft) { d.IhsanScore = 0 }
	for i := range 60 {
		if rec := r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", fsmrig.OpenData("s"), "", low)); !rec.HasEntry {
			t.Fatalf("refusal %d made no entry", i)
		}
	}

	size := r.Size()
	if rec := r.SubmitExpect(pci.RejectRateLimited, a.Sign("session.open", fsmrig.OpenData("s"), "", low)); rec.HasEntry || r.Size() != size {
		t.Fatal("a limited refusal made an entry")
	}

	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), ""))             // what passes is not limited
	r.SubmitExpect(pci.RejectStateMismatch, a.Sign("session.open", fsmrig.OpenData("s"), "")) // counted apart
	r.SubmitExpect(pci.RejectIhsanBelowMin, b.Sign("session.open", fsmrig.OpenData("s"), "", low))
	r.Now += 60_000
	a.NowMillis = r.Now
	r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", fsmrig.OpenData("s"), "", low))
}

func TestDenialLimit_ResetsEachMinute(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1, func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute = 1 }))
	alice := r.RegisterAgent("alice")
	oldPolicy := func(d *pci.Draft) { d.PolicyHash = "old" }
	for range 2 {
		r.SubmitExpect(pci.RejectPolicyMismatch, alice.Sign(action.SessionOpen, fsmrig.OpenData("s"), "", oldPolicy))
		r.SubmitExpect(pci.RejectRateLimited, alice.Sign(action.SessionOpen, fsmrig.OpenData("s"), "", oldPolicy))
		r.Now += fsmrig.Minute
	}
}
