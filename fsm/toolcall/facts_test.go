package toolcall_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestFacts_AnalysisNeverRemovesSignedEffect(t *testing.T) {
	c := fsmrig.NewCaller(t)
	for _, analysis := range []*outcome.Analysis{fsmrig.AnalysisOf(), fsmrig.AnalysisOf(fsmrig.ReadsFiles), {DryRun: true}} {
		c.CallExpect(fsmrig.ReasonRuleDenies, analysis, "tool", "refund", "effects", fsmrig.DeletesHome)
	}
}

func TestFacts_AnalysisNeverLowersSignedAmount(t *testing.T) {
	c := fsmrig.NewCaller(t, fsmrig.WithRules(fsmrig.RefundLimitRule))
	signedAmount := func(amount int64) []any {
		return []any{"tool", "refund", "amounts", map[string]any{"amount": amount * effect.AmountUnit}}
	}

	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisWithAmount(1), signedAmount(900)...)
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisWithAmount(1), signedAmount(-1)...)
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(), signedAmount(900)...)
	c.CallExpect(fsmrig.ReasonFateBelowMin, fsmrig.AnalysisWithAmount(900), signedAmount(1)...)

	// An amount that only the leader found counts like a signed one.
	c.MustAllow(fsmrig.AnalysisWithAmount(200), signedAmount(200)...)
	c.MustAllow(fsmrig.AnalysisWithAmount(300), "tool", "refund")
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisWithAmount(1), "tool", "refund")
}

func TestFacts_IncludeToolDeclarations(t *testing.T) {
	c := fsmrig.NewCaller(t, fsmrig.WithRules("- {name: payment, ask: {what: money}}\ndisclose: []"))
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "tool", "refund")
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "tool", "Refund", "effects", fsmrig.RunsCode)
	c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(fsmrig.ReadsFiles), "tool", "refund")

	// Only the leader can say that a call is a dry run.
	c.CallExpect(fsmrig.ReasonFateBelowMin, nil, "tool", "refund", "effects", fsmrig.ReadsFiles)
	c.MustAllow(&outcome.Analysis{DryRun: true}, "tool", "refund", "effects", fsmrig.ReadsFiles)
}

func TestFacts_SignedGuessDoesNotLiftDenial(t *testing.T) {
	c := fsmrig.NewCaller(t, fsmrig.WithRules("- {name: payment, deny: {does: pays}}\ndisclose: []"))
	guess := fsmrig.SendsMoney
	guess.Labels = effect.Guessed

	c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(guess), "tool", "pay", "effects", guess)
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.SendsMoney), "tool", "pay", "effects", guess)
	c.CallExpect(fsmrig.ReasonRuleDenies, nil, "tool", "refund", "effects", guess)

	// Nor does the leader's guess prove that the sender has hidden an effect.
	c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(guess), "tool", "pay", "effects", fsmrig.ReadsFiles)
}

// The sender of `psql -f orders.sql` may know that the file has only a query.
func TestFacts_AssumedEffectIsNotHiddenEffect(t *testing.T) {
	analysis := fsmrig.AnalysisOf(effect.Effect{Does: effect.Write, What: effect.Data, Where: effect.Local})
	analysis.Gap = outcome.GapDisk

	c := fsmrig.NewCaller(t)
	got := c.MustAllow(analysis, "effects", fsmrig.ReadsFiles)
	if got.Fate.Scores.Fidelity.Measured() || got.Agent.Reputation != fsmrig.CleanReputation || len(got.Added) != 1 {
		t.Errorf("got %+v, want the added effect, no fidelity and no penalty", got)
	}

	analysis.Effects = append(analysis.Effects, fsmrig.WritesFiles)
	c.CallExpect(fsmrig.ReasonFateBelowMin, analysis, "effects", fsmrig.ReadsFiles)
}

func TestFacts_LeaderDecidesConditionsItEvaluated(t *testing.T) {
	c := fsmrig.NewCaller(t, fsmrig.WithRules("- {name: large, deny: {tool: Bash}, when: args.amount > 5}"))
	ids := []string{effect.NewCondition("large", "args.amount > 5").ID}

	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf())
	c.CallExpect(fsmrig.ReasonRuleDenies, &outcome.Analysis{Held: ids}, "cleared", ids)
	c.CallExpect(fsmrig.ReasonRuleDenies, &outcome.Analysis{Held: ids, Cleared: ids})

	if got := c.MustAllow(&outcome.Analysis{Cleared: ids}, "cleared", ids).Fate.Scores.Ethics; got.By != fate.ByRegion {
		t.Errorf("after the leader has cleared the condition, ethics is %+v, want it by the region", got)
	}
	if got := c.MustAllow(fsmrig.AnalysisOf(), "cleared", ids).Fate.Scores.Ethics; got.Reason != fate.ReasonClaimedCondition {
		t.Errorf("after only the sender has cleared the condition, ethics is %+v, want a claim", got)
	}
}

func TestFacts_FidelityIsMeasuredOnlyOnAnalyzedInput(t *testing.T) {
	c := fsmrig.NewCaller(t)
	for _, row := range []struct {
		analysis *outcome.Analysis
		input    any
		want     fate.Reason
	}{
		{fsmrig.AnalysisOf(fsmrig.RunsCode), "x", fate.ReasonAnalyzed},
		{nil, "x", fate.ReasonPrivateInput},
		{fsmrig.AnalysisOf(fsmrig.ReadsFiles, effect.UnknownProgram()), "x", fate.ReasonPartlyUnknown},
		{fsmrig.AnalysisOf(effect.Effect{Does: effect.Run, What: effect.Code, Where: effect.UnknownPlace}), "x", fate.ReasonPartlyUnknown},
		{&outcome.Analysis{Gap: outcome.GapUnreadable}, "x", fate.ReasonUnreadable},
		{fsmrig.AnalysisOf(fsmrig.RunsCode), nil, fate.ReasonNoInput},
		{fsmrig.AnalysisOf(effect.UnknownTool()), "x", fate.ReasonUnknownTool},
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
	if got := c.MustAllow(fsmrig.AnalysisOf(fsmrig.ReadsFiles, effect.UnknownProgram())).Fate.Scores.Ethics; got.Measured() {
		t.Errorf("a call with an unknown program has the ethics score %+v, want none", got)
	}
	if got := c.MustAllow(nil, "to", "suspended", "effects", fsmrig.DeletesHome); got.Fate != nil {
		t.Errorf("a mere record has the scores %+v, want none", got.Fate)
	}
}

func TestFacts_ClaimedEffectsAreAttributedToSender(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.ReportDenials(fsmrig.ViolationsToOpenBreaker)

	for analysis, want := range map[*outcome.Analysis]fate.Source{nil: fate.BySender, fsmrig.ReadOnlyAnalysisOf(): fate.ByRegion} {
		got := c.MustAllow(analysis, "effects", fsmrig.ReadsFiles).Fate.Scores
		if got.Accountability.By != want || got.Ethics.By != want {
			t.Errorf("with the analysis %v, the scores are %+v, want them by the %v", analysis, got, want)
		}
	}
}

func TestTargets_NoiseHoldsCall(t *testing.T) {
	r, alice := fsmrig.NewWithDefaultRules(t)
	for _, c := range []struct {
		signal, noise int
		snr           float64
		text          string
	}{
		{0, 1, 0, "0.00: its only target comes from untrusted input"},
		{1, 1, 0.5, "0.50: 1 of 2 targets comes from untrusted input"},
		{1, 3, 0.25, "0.25: 3 of 4 targets come from untrusted input"},
		{effect.TargetsMax, 1, 5.0 / 6, "0.83: 1 of 1000001 targets comes from untrusted input"},
	} {
		step := callWithTargetsProof(r, alice, fsmrig.SendsOutside, c.signal, c.noise)
		fsmrig.WantReason(t, r.SubmitExpect(pci.RejectFateViolation, step), "approval-needed")

		// A retry reads its receipt from the ledger.
		held := r.Submit(step)[0]
		if held.Ruling.Rule != effect.OutsideRule || held.Ruling.Effect != fsmrig.SendsOutside {
			t.Errorf("%+v: the ruling is %+v, want the default rule with the effect's origin", c, held.Ruling)
		}
		if held.Targets.MeasuredSNR != c.snr || held.Fate.Scores.Ethics.Reason != fate.ReasonRuleAsks || held.Targets.String() != c.text {
			t.Errorf("the step has the rating %v and the scores %+v, want %+v", held.Targets, held.Fate.Scores, c)
		}
	}

	approved := r.SubmitExpect(pci.Success, callWithTargetsProof(r, alice, fsmrig.SendsOutside, 1, 1, "approval", "prompt"))
	if approved.Targets.MeasuredSNR != 0.5 {
		t.Errorf("the approved step has the rating %v, want 0.5", approved.Targets)
	}
}

func TestTargets_SignalLiftsNoRule(t *testing.T) {
	r, alice := fsmrig.NewWithDefaultRules(t)
	if clean := r.SubmitExpect(pci.Success, callWithTargetsProof(r, alice, fsmrig.SendsData, 2, 0)); clean.Targets.MeasuredSNR != 1 {
		t.Errorf("a step without noise has the rating %v, want 1", clean.Targets)
	}
	fsmrig.WantReason(t, r.SubmitExpect(pci.RejectFateViolation, callWithTargetsProof(r, alice, fsmrig.DiscardsEdits, 9, 0)), "approval-needed")
}

func TestTargets_OnlyOperatorsExemptAgent(t *testing.T) {
	r, alice := fsmrig.NewWithDefaultRules(t)
	joins := fsmrig.RegionData("agent_id", "alice", "teams", []any{"web-forms"})
	r.SubmitExpect(pci.RejectRoleViolation, alice.Sign("agent.teams", joins, ""))
	r.SubmitExpect(pci.RejectFateViolation, callWithTargetsProof(r, alice, fsmrig.SendsOutside, 1, 1))

	r.SubmitExpect(pci.Success, r.OperatorProof("agent.teams", joins))
	if passed := r.SubmitExpect(pci.Success, callWithTargetsProof(r, alice, fsmrig.SendsOutside, 1, 1)); passed.Targets.MeasuredSNR != 0.5 {
		t.Errorf("the step of an exempt agent has the rating %v, want 0.5", passed.Targets)
	}
}
