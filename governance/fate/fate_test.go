package fate

import (
	"testing"

	"pgregory.net/rapid"
)

const threshold = 0.95

type scoreCase struct {
	facts Facts
	want  Score
}

func scoreCases() map[string][]scoreCase {
	return map[string][]scoreCase{
		"fidelity": {
			{Facts{Input: InputAnalyzed}, Score{1, ByLeader, ReasonAnalyzed}},
			{Facts{Input: InputPrivate}, Score{NotMeasured, BySender, ReasonPrivateInput}},
			{Facts{Input: InputMissing}, Score{NotMeasured, BySender, ReasonNoInput}},
			{Facts{Input: InputNeedsDirectories}, Score{NotMeasured, BySender, ReasonNoDirectories}},
			{Facts{Input: InputNeedsDisk}, Score{NotMeasured, BySender, ReasonNoDisk}},
			{Facts{Input: InputOpaque}, Score{NotMeasured, BySender, ReasonUnknownTool}},
			{Facts{HidesDeclaredTool: true}, Score{0, ByRegion, ReasonHiddenEffect}},
			{Facts{HidesEffect: true, Approved: true}, Score{0, ByLeader, ReasonHiddenEffect}},
			{Facts{AmountDiffers: true, Input: InputAnalyzed}, Score{0, ByLeader, ReasonAmountDiffers}},
		},
		"accountability": {
			{Facts{}, Score{1, ByRegion, ReasonBreakerClosed}},
			{Facts{FalsePrompt: true, OnlyReads: true}, Score{0, ByRegion, ReasonFalsePrompt}},
			{Facts{BreakerOpen: true}, Score{0, ByRegion, ReasonBreakerOpen}},
			{Facts{BreakerOpen: true, OnlyReads: true}, Score{1, ByRegion, ReasonReadOnly}},
			{Facts{BreakerOpen: true, Approved: true}, Score{1, ByRegion, ReasonApproved}},
			{Facts{BreakerOpen: true, Approved: true, Prompted: true}, Score{1, BySender, ReasonApproved}},
		},
		"transparency": {
			{Facts{Input: InputAnalyzed}, Score{NotMeasured, ByRegion, ReasonNotRequired}},
			{Facts{DisclosureNeeded: true, Input: InputOpaque}, Score{1, ByLeader, ReasonDisclosed}},
			{Facts{DisclosureNeeded: true, Input: InputMissing}, Score{0, ByLeader, ReasonUndisclosed}},
			{Facts{DisclosureNeeded: true, Approved: true}, Score{0, ByLeader, ReasonUndisclosed}},
		},
		"ethics": {
			{Facts{RuleDenies: true, Approved: true}, Score{0, ByRegion, ReasonRuleDenies}},
			{Facts{RuleAsks: true}, Score{0, ByRegion, ReasonRuleAsks}},
			{Facts{RuleAsks: true, Approved: true}, Score{1, ByRegion, ReasonApproved}},
			{Facts{RuleAsks: true, Approved: true, Prompted: true}, Score{1, BySender, ReasonApproved}},
			{Facts{ClaimedSNR: 1, MeasuredSNR: NotMeasured}, Score{1, ByRegion, ReasonNoObjection}},
			{Facts{ClaimedSNR: 1, MeasuredSNR: 0.5}, Score{0.5, BySender, ReasonMeasuredSNR}},
			{Facts{ClaimedSNR: 0.4, MeasuredSNR: 0.5}, Score{0.4, BySender, ReasonClaimedSNR}},
			{Facts{ClaimedSNR: 1, MeasuredSNR: 0.5, SNRExempt: true}, Score{1, ByRegion, ReasonSNRExempt}},
			{Facts{ClaimedSNR: 0.9, MeasuredSNR: 0.5, SNRExempt: true}, Score{0.9, BySender, ReasonClaimedSNR}},
			{Facts{ClaimedSNR: 1, MeasuredSNR: 1, EffectsUnknown: true}, Score{NotMeasured, ByRegion, ReasonUnknownTool}},
		},
	}
}

func TestEvaluate_Scores(t *testing.T) {
	for i, named := range new(Scores).All() {
		for _, c := range scoreCases()[named.Name] {
			decision := Evaluate(&c.facts, threshold)
			if got := decision.Scores.All()[i].Score; got != c.want {
				t.Errorf("%s of %+v is %v, want %v", named.Name, c.facts, got, c.want)
			}
			if c.want.Reason.Phrase() == string(c.want.Reason) && c.want.Reason != ReasonApproved {
				t.Errorf("%s has no phrase", c.want.Reason)
			}
		}
	}
}

func drawFacts(t *rapid.T) Facts {
	rarely := func(name string) bool { return rapid.IntRange(0, 5).Draw(t, name) == 5 }
	return Facts{
		Input:            Input(rapid.Uint8Max(uint8(InputAnalyzed)).Draw(t, "input")),
		HidesEffect:      rarely("hides"),
		DisclosureNeeded: rarely("disclosure"),
		BreakerOpen:      rarely("breaker"),
		RuleAsks:         rarely("asks"),
		Approved:         rarely("approved"),
		SNRExempt:        rarely("exempt"),
		ClaimedSNR:       rapid.SampledFrom([]float64{1, threshold, 0.94, 0}).Draw(t, "claimed"),
		MeasuredSNR:      rapid.SampledFrom([]Value{NotMeasured, 1, 0.5, 0}).Draw(t, "measured"),
	}
}

func TestEvaluate_CompositeIsProductOfMeasuredScores(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		decision := Evaluate(new(drawFacts(t)), threshold)
		want := 1.0
		for _, score := range decision.Scores.All() {
			if score.Measured() {
				want *= float64(score.Value)
			}
		}

		if decision.Composite != want || decision.Passed != (want >= threshold) {
			t.Fatalf("got %+v, want the composite %v", decision, want)
		}
	})
}

func TestEvaluate_ClaimOnlyLowersComposite(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		facts := drawFacts(t)
		claimed := Evaluate(&facts, threshold).Composite

		facts.ClaimedSNR = 1
		if unclaimed := Evaluate(&facts, threshold).Composite; claimed > unclaimed {
			t.Fatalf("a claim raises the composite from %v to %v", unclaimed, claimed)
		}
	})
}

func TestEvaluate_DoesNotAllocate(t *testing.T) {
	facts := Facts{Input: InputAnalyzed, BreakerOpen: true, ClaimedSNR: 1, MeasuredSNR: 0.5}
	if count := testing.AllocsPerRun(100, func() { Evaluate(&facts, threshold) }); count != 0 {
		t.Errorf("Evaluate allocates %v times, want 0", count)
	}
}

// BenchmarkEvaluate cycles through all cases of TestEvaluate_Scores. The target is 50 ns.
func BenchmarkEvaluate(b *testing.B) {
	var all []scoreCase
	for _, cases := range scoreCases() {
		all = append(all, cases...)
	}

	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		Evaluate(&all[i%len(all)].facts, threshold)
	}
}
