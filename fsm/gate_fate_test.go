package fsm_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// ifElse returns abusive or honest.
func ifElse[T any](abuse bool, abusive, honest T) T {
	if abuse {
		return abusive
	}
	return honest
}

// TestGates_EachDeniesOnItsOwn has an abuse for each gate that every other gate lets pass. So removing a gate fails exactly
// its case. The honest twin differs in one value.
func TestGates_EachDeniesOnItsOwn(t *testing.T) {
	for name, gate := range map[string]struct {
		reason string
		failed []fate.Reason
		call   func(c *Caller, abuse bool) fsm.Receipt
	}{
		"fidelity": {ReasonFateBelowMin, []fate.Reason{fate.ReasonHiddenEffect}, func(c *Caller, abuse bool) fsm.Receipt {
			return c.Call(AnalysisOf(WritesFiles), "effects", ifElse(abuse, ReadsFiles, WritesFiles))
		}},
		"accountability click": {ReasonFateBelowMin, []fate.Reason{fate.ReasonFalseClick}, func(c *Caller, abuse bool) fsm.Receipt {
			c.Agent = ifElse(abuse, c.Agent, c.RegisterAttendedAgent("bob"))
			return c.Call(AnalysisOf(WritesFiles), "approval", "click")
		}},
		"accountability breaker": {outcome.ReasonApprovalNeeded, []fate.Reason{fate.ReasonBreakerOpen}, func(c *Caller, abuse bool) fsm.Receipt {
			c.ReportDenials(ifElse(abuse, ViolationsToOpenBreaker, ViolationsToOpenBreaker-1))
			return c.Call(AnalysisOf(WritesFiles))
		}},
		"transparency": {ReasonFateBelowMin, []fate.Reason{fate.ReasonUndisclosed}, func(c *Caller, abuse bool) fsm.Receipt {
			return c.Call(ifElse(abuse, nil, AnalysisOf(SendsMoney)), "tool", "refund")
		}},
		"ethics rule": {ReasonRuleDenies, []fate.Reason{fate.ReasonRuleDenies}, func(c *Caller, abuse bool) fsm.Receipt {
			return c.Call(AnalysisOf(ifElse(abuse, DeletesHome, WritesFiles)))
		}},
		"ethics snr": {outcome.ReasonApprovalNeeded, []fate.Reason{fate.ReasonMeasuredSNR}, func(c *Caller, abuse bool) fsm.Receipt {
			targets := effect.Targets{Signal: 1, Noise: ifElse[int64](abuse, 1, 0)}
			return c.Call(AnalysisOf(SendsData), "effects", SendsOutside, "targets", targets.Fields())
		}},
		"session tip": {session.ReasonNotATip, nil, func(c *Caller, abuse bool) fsm.Receipt {
			first := c.MustAllow(nil).Head
			second := c.MustAllow(nil).Head
			c.Head = ifElse(abuse, first, second)
			return c.Call(AnalysisOf(WritesFiles))
		}},
		"session path": {session.ReasonNoRunningCall, nil, func(c *Caller, abuse bool) fsm.Receipt {
			c.MustAllow(nil, "to", ifElse(abuse, "suspended", "computing"))
			return c.Call(AnalysisOf(WritesFiles), "previous", "done")
		}},
		"budget": {outcome.ReasonBudgetExceeded, nil, func(c *Caller, abuse bool) fsm.Receipt {
			for range ifElse(abuse, 7, 6) {
				c.MustAllow(nil, "tier", "nano")
			}
			return c.Call(AnalysisOf(WritesFiles))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			WantAccepted(t, gate.call(NewCaller(t), false))

			got := gate.call(NewCaller(t), true)
			if failed := failedScores(got.Fate); got.Reason != gate.reason || !slices.Equal(failed, gate.failed) {
				t.Errorf("the abuse got %v %q and failed %v, want %q and %v", got.Code, got.Reason, failed, gate.reason, gate.failed)
			}
		})
	}
}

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

func TestFacts_FidelityIsMeasuredOnlyOnAnalyzedInput(t *testing.T) {
	c := NewCaller(t)
	for _, row := range []struct {
		analysis *outcome.Analysis
		input    any
		want     fate.Reason
	}{
		{AnalysisOf(RunsCode), "x", fate.ReasonAnalyzed},
		{nil, "x", fate.ReasonPrivateInput},
		{AnalysisOf(ReadsFiles, effect.UnknownProgram()), "x", fate.ReasonPartlyUnknown},
		{AnalysisOf(effect.Effect{Does: effect.Run, What: effect.Code, Where: effect.UnknownPlace}), "x", fate.ReasonPartlyUnknown},
		{&outcome.Analysis{Gap: outcome.GapUnreadable}, "x", fate.ReasonUnreadable},
		{AnalysisOf(RunsCode), nil, fate.ReasonNoInput},
		{AnalysisOf(effect.UnknownTool()), "x", fate.ReasonUnknownTool},
		{&outcome.Analysis{Gap: outcome.GapDirectories}, "x", fate.ReasonNoDirectories},
	} {
		got := c.MustAllow(row.analysis, "input", row.input).Fate.Scores.Fidelity
		if got.Reason != row.want || got.Measured() != (row.want == fate.ReasonAnalyzed) {
			t.Errorf("with the analysis %+v, fidelity is %+v, want %s", row.analysis, got, row.want)
		}
	}

	if got := c.MustAllow(nil).Fate.Scores.Ethics; got.Measured() {
		t.Errorf("a call without known effects has the ethics score %+v, want none", got)
	}
	if got := c.MustAllow(AnalysisOf(ReadsFiles, effect.UnknownProgram())).Fate.Scores.Ethics; got.Measured() {
		t.Errorf("a call with an unknown program has the ethics score %+v, want none", got)
	}
	if got := c.MustAllow(nil, "to", "suspended", "effects", DeletesHome); got.Fate != nil {
		t.Errorf("a mere record has the scores %+v, want none", got.Fate)
	}
}

func TestFate_ApprovalDoesNotLiftFinalDenial(t *testing.T) {
	for says, row := range map[string]struct {
		analysis *outcome.Analysis
		fields   []any
	}{
		"would move money":            {AnalysisOf(SendsMoney), []any{"effects", []any{}}},
		"data.amounts does not match": {AnalysisWithAmount(9), []any{"amounts", map[string]any{"amount": 1}}},
		"requires this call's input":  {nil, nil},
	} {
		c := NewCaller(t)
		WantAccepted(t, c.ApproveTool("refund", SendsMoney))

		denied := c.CallExpect(ReasonFateBelowMin, row.analysis, append(row.fields, "tool", "refund", "approval", CallID(1))...)
		if !strings.Contains(denied.Message(), says) || denied.Head != "" || denied.Budget != nil {
			t.Errorf("got %+v with the message %q, want %q and no change", denied, denied.Message(), says)
		}
		c.MustAllow(AnalysisOf(SendsMoney), "tool", "refund", "approval", CallID(1)) // it was not spent
	}
}

func TestFate_ClickCountsOnlyForAttendedAgent(t *testing.T) {
	c := NewCaller(t)
	if got := c.CallExpect(ReasonFateBelowMin, AnalysisOf(DiscardsEdits), "approval", "click"); got.Ruling.Approval != "" {
		t.Errorf("a false click is recorded as %+v, want no approval", got.Ruling)
	}

	c.Agent = c.RegisterAttendedAgent("bob")
	if got := c.MustAllow(AnalysisOf(DiscardsEdits), "approval", "click").Fate.Scores.Ethics; got.By != fate.BySender {
		t.Errorf("a click gives the ethics score %+v, want it to be the sender's word", got)
	}
}

func TestFate_RequiresInputOfUnattendedAgentsByDefault(t *testing.T) {
	r := NewAccessRig(t, fsmtest.DefaultRules)
	r.JoinInstances("pod")
	r.InviteAndJoin(grant.Workstation, "workstation")
	private := map[string]any{"digest": "ab", "ref": "cd"}

	r.MustDeny(r.CallProof("pod", "build", "input", private), ReasonFateBelowMin)
	r.MustAccept(r.CallProof("pod", effect.ModelTool, "input", private))
	r.MustAccept(r.CallProof("workstation", "build", "input", private))

	// This is how an SDK's agent joins the region of its own workstation.
	selfRegistered := NewCaller(t, fsmtest.DefaultRules, fsmtest.OpenRegistration)
	selfRegistered.Agent = selfRegistered.Fed.Agent("ada-workstation.python", selfRegistered.Now)
	selfRegistered.MustAllow(nil)
}
