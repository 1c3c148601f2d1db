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
