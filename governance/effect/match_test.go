package effect_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

func TestMatch_Validate(t *testing.T) {
	valid := effect.Match{
		Does:  effect.Verbs(),
		What:  effect.Nouns(),
		Where: effect.Places(),
		Label: []string{"production"},
	}
	if err := valid.Validate(); err != nil {
		t.Errorf("a match of every value: %v", err)
	}

	for _, m := range []effect.Match{
		{Does: []effect.Verb{"paint"}},
		{What: []effect.Noun{"tea"}},
		{Where: []effect.Place{"moon"}},
		{Label: []string{""}},
		{Label: []string{"A"}},
	} {
		if m.Validate() == nil {
			t.Errorf("%+v was taken, and no effect can match it", m)
		}
	}
}

func TestMatch_ChecksEveryLabel(t *testing.T) {
	production := effect.Match{Label: []string{"production"}}

	for _, c := range []struct {
		match  effect.Match
		labels effect.Labels
		want   effect.Verdict
	}{
		{production, "billing production web", effect.Deny},
		{production, "billing pre-production", effect.Allow},
		{production, "", effect.Allow},
	} {
		rules := []effect.Rule{{Decision: effect.Deny, Match: c.match}}
		got := effect.Decide(rules, effect.Call{Effects: []effect.Effect{{Labels: c.labels}}}).Verdict
		if got != c.want {
			t.Errorf("%+v with the labels %q: got %s, want %s", c.match, c.labels, got, c.want)
		}
	}
}

// Removing invisible characters allocates, so the allocations count how often that is done.
func TestDecide_NormalizesToolNameOnce(t *testing.T) {
	rule := effect.Rule{Decision: effect.Deny, Match: effect.Match{Tool: slices.Repeat([]string{"other"}, 64)}}
	rules := slices.Repeat([]effect.Rule{rule}, 64)
	call := effect.Call{Tool: "re\u200bfund"}

	if got := testing.AllocsPerRun(1, func() { effect.Decide(rules, call) }); got > 8 {
		t.Errorf("%.0f allocations for 4,096 tool patterns, want at most 8", got)
	}
}
