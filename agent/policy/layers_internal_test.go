package policy

import (
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
)

// The limit's decision applies while the region is unreachable.
func TestLayers_LimitOnGuessedEffectRequiresApproval(t *testing.T) {
	active := &settings.Policy{Rules: []effect.Rule{{
		Name:     "payments",
		Decision: effect.Deny,
		Match:    effect.Match{Does: []effect.Verb{"pays"}},
		Above:    effect.Limit{Most: effect.AmountUnit, Per: effect.Month},
	}}}

	for declared, want := range map[*effect.Declaration]effect.Verdict{nil: effect.Ask, {Does: "pays"}: effect.Deny} {
		ruled := NewEvaluator(active).Simulate(&Call{Tool: "refund", Declared: declared}, Environment{})
		limits := ruled.Limits()
		if len(limits) != 1 {
			t.Fatalf("refund, declared as %+v, has the limits %+v, want one", declared, limits)
		}
		if got := limits[0].Decision; got != want {
			t.Errorf("the limit on refund, declared as %+v, decides %s, want %s", declared, got, want)
		}
	}
}
