package effect_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

func TestOnlyEvidenceDenies(t *testing.T) {
	rules := []effect.Rule{{Name: "no", Decision: effect.Deny, Match: effect.Match{Does: []effect.Verb{effect.Delete}}}}
	certain := effect.Effect{Does: effect.Delete, What: effect.Service, Where: effect.Remote}
	guess := certain
	guess.Labels = effect.Guessed

	got := effect.Decide(rules, effect.Call{Effects: []effect.Effect{guess}})
	if got.Verdict != effect.Ask || got.Forbidden || !slices.Equal(got.Asking, []int{0}) {
		t.Errorf("a guess: %+v, want a question by the rule", got)
	}

	got = effect.Decide(rules, effect.Call{Effects: []effect.Effect{guess, certain}})
	if got.Verdict != effect.Deny || got.Effect != 1 {
		t.Errorf("a guess and evidence: %+v, want a denial because of the evidence", got)
	}

	evidence := effect.Evidence{Signed: []effect.Effect{guess}, Found: []effect.Effect{certain}}
	if added := evidence.Added(); !slices.Equal(added, []effect.Effect{certain}) {
		t.Errorf("the leader's evidence beside a signed guess: %v is added, want %v", added, certain)
	}
}

func TestGuessDeniesOnlyUnderARuleThatNamesTheTool(t *testing.T) {
	guess := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote, Labels: effect.Guessed}

	for _, test := range []struct {
		tools []string
		above effect.Limit
		want  effect.Verdict
	}{
		{tools: []string{"refund"}, want: effect.Deny},
		{tools: []string{"ref*"}, want: effect.Deny},
		{tools: []string{"*", "pay"}, want: effect.Ask},
		{above: effect.Limit{Per: effect.Day}, want: effect.Ask},
		{tools: []string{"refund"}, above: effect.Limit{Per: effect.Day}, want: effect.Deny},
	} {
		match := effect.Match{Tool: test.tools, Does: []effect.Verb{"pays"}}
		rules := []effect.Rule{{Decision: effect.Deny, Match: match, Above: test.above}}

		got := effect.Decide(rules, effect.Call{Tool: "Refund", Effects: []effect.Effect{guess}})
		if got.Verdict != test.want {
			t.Errorf("a deny rule for %v above %+v decides %s, want %s", test.tools, test.above, got.Verdict, test.want)
		}
	}
}

func TestGuessAddsNothingToSignedEvidence(t *testing.T) {
	certain := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	guess := certain
	guess.Labels = effect.Guessed

	evidence := effect.Evidence{Signed: []effect.Effect{certain}, Found: []effect.Effect{guess}}
	if added := evidence.Added(); len(added) > 0 {
		t.Errorf("the leader's guess of a signed effect adds %v, want nothing", added)
	}
}
