package settings

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMissingFrom_ReportsWeakenedRule(t *testing.T) {
	for name, weaken := range map[string]func(*effect.Rule){
		"when":       func(r *effect.Rule) { r.When = effect.NewCondition(r.Name, "false") },
		"above":      func(r *effect.Rule) { r.Above = effect.Limit{Most: effect.AmountMax, Per: effect.Day} },
		"trial":      func(r *effect.Rule) { r.Audit = true },
		"by":         func(r *effect.Rule) { r.By = "team:friends" },
		"within":     func(r *effect.Rule) { r.WithinMillis = 1 },
		"unless_who": func(r *effect.Rule) { r.Match.UnlessWho = []string{"agent:*"} },
	} {
		weak := DefaultPolicy()
		weaken(&weak.Rules[0])
		if lost := weak.missingFrom(DefaultPolicy()); len(lost) != 1 {
			t.Errorf("with another %s, the policy lacks %v, want that rule", name, lost)
		}
	}
}

func TestMissingFrom_ReportsLoosenedLimit(t *testing.T) {
	for name, tighten := range map[string]func(*Policy){
		"tier_max": func(p *Policy) { p.Budget.TierMax = budget.Meso },
		"disclose": func(p *Policy) { p.Disclose = append(p.Disclose, effect.Match{Tool: []string{"Bash"}}) },
		"fate_min": func(p *Policy) { p.FateMin = 1 },
		"breaker":  func(p *Policy) { p.Breaker.OpenBelow = 0.55 },
	} {
		strict := DefaultPolicy()
		tighten(strict)

		if got := DefaultPolicy().missingFrom(strict); !slices.Equal(got, []string{name}) {
			t.Errorf("loosening %s loses %v, want only that", name, got)
		}
		if got := strict.missingFrom(DefaultPolicy()); got != nil {
			t.Errorf("tightening %s loses %v, want nothing", name, got)
		}
	}
}

func TestPolicy_FallsBackToDefaultsOnlyOnRequest(t *testing.T) {
	home := newUnsignedHome(t)
	blockPath(t, home.Path(FilePolicy))

	_, err := home.Policy()
	wantError(t, err, "failed to read the policy")
	fallback, err := home.PolicyOrDefault()
	wantError(t, err, "failed to read the policy")
	if got, want := len(fallback.Rules), len(DefaultPolicy().Rules); got != want {
		t.Errorf("the fallback has %d rules, want the %d built-in ones", got, want)
	}
}

func TestPolicyCache_RejectsBuiltInRulesOfAnotherVersion(t *testing.T) {
	builtIn := DefaultPolicy()
	builtIn.Source = defaultConstitutionDigest()
	check.Equal(t, new(policyCache).decode(homefile.Marshal(builtIn)) != nil, true)

	builtIn.Source = "another version"
	check.Equal(t, new(policyCache).decode(homefile.Marshal(builtIn)), nil)
}
