package fsm_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestGates_DenyInOrder(t *testing.T) {
	fed := fsmtest.New(1, 3)
	r := fsmrig.New(t, fed)
	a := r.RegisterAgent("alice")
	bad := func(d *pci.Draft) {
		d.IhsanScore = 0.9
		d.SNRScore = 0.5
		d.PolicyHash = "other"
	}

	snr := func(d *pci.Draft) { d.SNRScore, d.PolicyHash = 0.5, "other" }
	policy := func(d *pci.Draft) { d.PolicyHash = "other" }
	late := func(d *pci.Draft) { bad(d); d.Timestamp = d.Timestamp.Add(-121_000_000_000) }
	stranger := fed.Agent("mallory", r.Now)
	operator := fed.Operator("a", r.Now)
	for _, c := range []struct {
		name  string
		env   *pci.Envelope
		code  pci.Code
		entry bool
	}{
		{"unknown action", a.Sign("session.fly", fsmrig.OpenData("x"), "", bad), pci.RejectSchema, false},
		{"missing field", a.Sign("session.open", map[string]any{"region": "a"}, "", bad), pci.RejectSchema, false},
		{
			"unknown field",
			a.Sign("session.open", map[string]any{"region": "a", "session": "x", "resource": 1}, "", bad),
			pci.RejectSchema, false,
		},
		{
			"other region", a.Sign("session.open", map[string]any{"region": "b", "session": "x"}, "", bad),
			pci.RejectSchema, false,
		},
		{"stranger", stranger.Sign("session.open", fsmrig.OpenData("x"), "", late), pci.RejectRoleViolation, false},
		{"stale", a.Sign("session.open", fsmrig.OpenData("x"), "", late), pci.RejectTimestampStale, false},
		{"ihsan", a.Sign("session.open", fsmrig.OpenData("x"), "", bad), pci.RejectIhsanBelowMin, true},
		{"snr", a.Sign("session.open", fsmrig.OpenData("x"), "", snr), pci.RejectSNRBelowMin, true},
		{"policy", a.Sign("session.open", fsmrig.OpenData("x"), "", policy), pci.RejectPolicyMismatch, true},
		{
			"agent as operator", a.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "alice"}, ""),
			pci.RejectRoleViolation, true,
		},
		{"operator as agent", operator.Sign("session.open", fsmrig.OpenData("x"), ""), pci.RejectRoleViolation, true},
		{"no session", a.Sign("session.transition", fsmtest.Transition("x", "active"), "", late), pci.RejectStateMismatch, false},
		{"other document", a.Sign("session.open", fsmrig.OpenData("x"), strings.Repeat("a", 64)), pci.RejectPolicyMismatch, true},
		{
			"no document", a.Sign("session.open", fsmrig.OpenData("x"), "", func(d *pci.Draft) { d.StateHash = "" }),
			pci.RejectPolicyMismatch, true,
		},
		{"ok", a.Sign("session.open", fsmrig.OpenData("x"), ""), pci.Success, true},
		{
			"stranger without a tip", stranger.Sign("session.transition", fsmtest.Transition("x", "active"), ""),
			pci.RejectRoleViolation, false,
		},
		{
			"no tip", a.Sign("session.transition", fsmtest.Transition("x", "active"), strings.Repeat("a", 64), late),
			pci.RejectStateMismatch, false,
		},
		{"opened twice", a.Sign("session.open", fsmrig.OpenData("x"), ""), pci.RejectStateMismatch, true},
	} {
		before := r.Size()
		rec := r.SubmitExpect(c.code, c.env)
		if got := r.Size() > before; got != c.entry || rec.HasEntry != c.entry {
			t.Errorf("%s: an entry was made: %v, want %v (receipt %+v)", c.name, got, c.entry, rec)
		}
		if c.entry && c.code != pci.Success && rec.Message() == "" {
			t.Errorf("%s: no message", c.name)
		}
	}
}

// ifElse returns abusive or honest.
func ifElse[T any](abuse bool, abusive, honest T) T {
	if abuse {
		return abusive
	}
	return honest
}

// TestGates_EachDeniesOnItsOwn has an abuse for each gate that every other gate lets pass. So removing a gate fails
// exactly its case. The honest twin differs in one value.
func TestGates_EachDeniesOnItsOwn(t *testing.T) {
	for name, gate := range map[string]struct {
		reason string
		failed []fate.Reason
		call   func(c *fsmrig.Caller, abuse bool) fsm.Receipt
	}{
		"fidelity": {fsmrig.ReasonFateBelowMin, []fate.Reason{fate.ReasonHiddenEffect}, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			return c.Call(fsmrig.AnalysisOf(fsmrig.WritesFiles), "effects", ifElse(abuse, fsmrig.ReadsFiles, fsmrig.WritesFiles))
		}},
		"accountability prompt approval": {fsmrig.ReasonFateBelowMin, []fate.Reason{fate.ReasonFalsePrompt}, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			c.Agent = ifElse(abuse, c.Agent, c.RegisterAttendedAgent("bob"))
			return c.Call(fsmrig.AnalysisOf(fsmrig.WritesFiles), "approval", "prompt")
		}},
		"accountability breaker": {outcome.ReasonApprovalNeeded, []fate.Reason{fate.ReasonBreakerOpen}, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			c.ReportDenials(ifElse(abuse, fsmrig.ViolationsToOpenBreaker, fsmrig.ViolationsToOpenBreaker-1))
			return c.Call(fsmrig.AnalysisOf(fsmrig.WritesFiles))
		}},
		"transparency": {fsmrig.ReasonFateBelowMin, []fate.Reason{fate.ReasonUndisclosed}, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			return c.Call(ifElse(abuse, nil, fsmrig.AnalysisOf(fsmrig.SendsMoney)), "tool", "refund")
		}},
		"ethics rule": {fsmrig.ReasonRuleDenies, []fate.Reason{fate.ReasonRuleDenies}, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			return c.Call(fsmrig.AnalysisOf(ifElse(abuse, fsmrig.DeletesHome, fsmrig.WritesFiles)))
		}},
		"ethics snr": {outcome.ReasonApprovalNeeded, []fate.Reason{fate.ReasonMeasuredSNR}, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			targets := effect.Targets{Signal: 1, Noise: ifElse[int64](abuse, 1, 0)}
			return c.Call(fsmrig.AnalysisOf(fsmrig.SendsData), "effects", fsmrig.SendsOutside, "targets", targets.Fields())
		}},
		"session tip": {session.ReasonNotATip, nil, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			first := c.MustAllow(nil).Head
			second := c.MustAllow(nil).Head
			c.Head = ifElse(abuse, first, second)
			return c.Call(fsmrig.AnalysisOf(fsmrig.WritesFiles))
		}},
		"session path": {session.ReasonNoRunningCall, nil, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			c.MustAllow(nil, "to", ifElse(abuse, "suspended", "computing"))
			return c.Call(fsmrig.AnalysisOf(fsmrig.WritesFiles), "previous", "done")
		}},
		"budget": {outcome.ReasonBudgetExceeded, nil, func(c *fsmrig.Caller, abuse bool) fsm.Receipt {
			for range ifElse(abuse, 7, 6) {
				c.MustAllow(nil, "tier", "nano")
			}
			return c.Call(fsmrig.AnalysisOf(fsmrig.WritesFiles))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			fsmrig.WantAccepted(t, gate.call(fsmrig.NewCaller(t), false))

			got := gate.call(fsmrig.NewCaller(t), true)
			if failed := failedScores(got.Fate); got.Reason != gate.reason || !slices.Equal(failed, gate.failed) {
				t.Errorf("the abuse got %v %q and failed %v, want %q and %v", got.Code, got.Reason, failed, gate.reason, gate.failed)
			}
		})
	}
}

// failedScores returns the reasons of the FATE scores that are below the threshold.
func failedScores(decision *fate.Decision) (reasons []fate.Reason) {
	if decision == nil {
		return nil
	}

	for _, score := range decision.Scores.All() {
		if score.Below(decision.Threshold) {
			reasons = append(reasons, score.Reason)
		}
	}
	return reasons
}

func TestApplyProof_ExplainsLimitsOfRecoveryKey(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRecoveryKey)
	r.MustDenyWithoutEntry(r.OperatorProofBy(action.SessionOpen, fsmrig.OpenData("s"), "a-recovery"), "the recovery key of region")
}

func TestApplyProof_ReportsTransferSeparatelyFromVoterChange(t *testing.T) {
	for op, transfers := range map[string]bool{action.VoterTransfer: true, action.VoterRemove: false} {
		r := fsmrig.New(t, fsmtest.New(1, 3))
		target := federation.Key(r.Fed.Nodes["a"][2].Public())
		proof := r.OperatorProof(action.RegionVoter, map[string]any{"region": "a", "op": op, "node": target.String()})

		res := r.Apply(fsm.EncodeProofs(r.Now, [][]byte{proof.Canonical()}))
		toTarget := res.Transfer != nil && *res.Transfer == target
		if toTarget != transfers || res.VotersChanged == transfers {
			t.Errorf("%s: transfer to the node: %t, voters changed: %t; want %t and %t",
				op, toTarget, res.VotersChanged, transfers, !transfers)
		}
	}
}

func TestApplyProof_DeniedUnknownAgentLeavesNoRecords(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1, fsmrig.WithRules(fsmrig.FinanceApproverRule), fsmtest.OpenRegistration))
	proof := r.Fed.Agent("new", r.Now).Sign(action.MemoryStore, fsmrig.MemoryData("person", "x"), "")
	if rec := r.MustDeny(proof, outcome.ReasonApprovalNeeded); rec.Agent != nil {
		t.Errorf("the denial has the agent status %+v, want none", rec.Agent)
	}

	for _, prefix := range []string{"Sagent/", "Sconduct/", "Srequest/"} {
		if got := len(r.Records(prefix)); got != 0 {
			t.Errorf("the denial left %d records under %s, want none", got, prefix)
		}
	}
}
