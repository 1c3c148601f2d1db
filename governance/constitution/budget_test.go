package constitution_test

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
)

func TestBudget_ParsesLimits(t *testing.T) {
	const prefix = "version: 1\nextends: default\nbudget: "
	c, err := constitution.Parse([]byte(prefix + "{tokens_per_session: 2_000_000, usd_per_session: 0.29, usd_per_day: 50}"))
	if err != nil {
		t.Fatal(err)
	}
	if want := (budget.Limits{Session: budget.Amount{Tokens: 2_000_000, Cost: 290_000}, Day: budget.Amount{Cost: 50_000_000}}); c.Budget.Limits != want {
		t.Errorf("got %+v, want %+v", c.Budget.Limits, want)
	}
	if want := `"budget":{"tier_max":"mega","tokens_per_session":2000000,"usd_per_day":50.0,"usd_per_session":0.29},"disclose"`; !strings.Contains(string(c.Canonical()), want) {
		t.Errorf("%s lacks %s", c.Canonical(), want)
	}

	unlimited, err := constitution.Parse([]byte(prefix + "{}"))
	if err != nil || !strings.Contains(string(unlimited.Canonical()), `"budget":{"tier_max":"mega"}`) {
		t.Errorf("a constitution without limits has more than tier_max, or is refused: %v", err)
	}

	for text, want := range map[string]string{
		"{tokens_per_day: 0}":                "must be from 1 to",
		"{tokens_per_day: 9007199254740992}": "must be from 1 to",
		"{usd_per_day: 0}":                   "omit the field",
		"{usd_per_day: -1}":                  "must be from 0 to",
		"{usd_per_day: 1000000001}":          "must be from 0 to",
		"{usd_per_day: $5}":                  "must be a number",
		"{tier_max: giga}":                   budget.TierNames,
		"{tier_max: [nano]}":                 budget.TierNames,
		"{cost: 1}":                          "usd_per_day",
	} {
		if _, err := constitution.Parse([]byte(prefix + text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}

	rapid.Check(t, func(rt *rapid.T) {
		amount := func() budget.Amount {
			return budget.Amount{
				Tokens: rapid.Int64Range(0, budget.AmountMax).Draw(rt, "tokens"),
				Cost:   rapid.Int64Range(0, 1e9*budget.Dollar).Draw(rt, "cost"),
			}
		}
		c.Budget.Limits = budget.Limits{Session: amount(), Day: amount()}
		if again, err := constitution.ParseCanonical(c.Canonical()); err != nil || again.Budget.Limits != c.Budget.Limits {
			rt.Fatalf("%+v does not survive the canonical form: %v", c.Budget.Limits, err)
		}
	})
}
