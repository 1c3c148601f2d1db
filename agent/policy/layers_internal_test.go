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
		if limits := ruled.Limits(); len(limits) != 1 || limits[0].Decision != want {
			t.Errorf("refund, declared as %+v, has the limits %+v, want one that decides %s", declared, limits, want)
		}
	}
}
