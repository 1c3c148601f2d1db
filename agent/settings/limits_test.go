package settings

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
)

func TestLacks_ReportsLoosenedLimit(t *testing.T) {
	for name, tighten := range map[string]func(*Policy){
		"tier_max": func(p *Policy) { p.Budget.TierMax = budget.Meso },
		"disclose": func(p *Policy) { p.Disclose = append(p.Disclose, effect.Match{Tool: []string{"Bash"}}) },
		"fate_min": func(p *Policy) { p.FateMin = 1 },
		"breaker":  func(p *Policy) { p.Breaker.OpenBelow = 0.55 },
	} {
		strict := DefaultPolicy()
		tighten(strict)

		if got := DefaultPolicy().lacks(strict); !slices.Equal(got, []string{name}) {
			t.Errorf("loosening %s loses %v, want only that", name, got)
		}
		if got := strict.lacks(DefaultPolicy()); got != nil {
			t.Errorf("tightening %s loses %v, want nothing", name, got)
		}
	}
}
