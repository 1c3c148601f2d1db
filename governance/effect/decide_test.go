package effect_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

func TestDecide(t *testing.T) {
	rules := []effect.Rule{
		{Name: "edits", Decision: effect.Ask, Match: effect.Match{Does: []effect.Verb{"delete"}, What: []effect.Noun{"edits"}}},
		{
			Name:     "home",
			Decision: effect.Deny,
			Match:    effect.Match{Does: []effect.Verb{"delete"}, Where: []effect.Place{"home", "system"}, Whole: true},
		},
		{Name: "home again", Decision: effect.Deny, Match: effect.Match{Where: []effect.Place{"home"}}},
		{Name: "production", Decision: effect.Ask, Match: effect.Match{Label: []string{"production"}}},
	}

	edits := effect.Effect{Does: "delete", What: "edits", Where: "project"}
	home := effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true}
	production := effect.Effect{Does: "write", What: "service", Where: "remote", Labels: "production"}
	for name, c := range map[string]struct {
		effects []effect.Effect
		want    effect.Decision
	}{
		"nothing matches": {
			[]effect.Effect{{Does: "read", What: "files", Where: "project"}},
			effect.Decision{Verdict: effect.Allow, Rule: -1, Effect: -1},
		},
		"no effects": {nil, effect.Decision{Verdict: effect.Allow, Rule: -1, Effect: -1}},
		"approval is required": {
			[]effect.Effect{edits},
			effect.Decision{Verdict: effect.Ask, Rule: 0, Effect: 0, Applied: []int{0}, Asking: []int{0}},
		},
		"the strictest verdict wins": {
			[]effect.Effect{edits, home},
			effect.Decision{Verdict: effect.Deny, Rule: 1, Effect: 1, Forbidden: true, Applied: []int{0, 1, 2}, Asking: []int{0}},
		},
		"a part is not the whole": {
			[]effect.Effect{{Does: "delete", What: "files", Where: "system"}},
			effect.Decision{Verdict: effect.Allow, Rule: -1, Effect: -1},
		},
		"a label": {
			[]effect.Effect{production},
			effect.Decision{Verdict: effect.Ask, Rule: 3, Effect: 0, Applied: []int{3}, Asking: []int{3}},
		},
	} {
		if got := effect.Decide(rules, effect.Call{Effects: c.effects}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestDecide_GuessOnlyRequiresApproval(t *testing.T) {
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

func TestDecide_GuessDeniesIfRuleNamesTool(t *testing.T) {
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
