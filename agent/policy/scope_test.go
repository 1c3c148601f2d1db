package policy_test

import (
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCovers_IsBoundToRuleAndProject(t *testing.T) {
	shop, other := governtest.MakeTwoProjects(t)
	active := policyWith("rules: [{name: shell, ask: {tool: Bash}}]")
	approved := policy.Scope{Rule: "shell", Match: active.Rules[0].Match, Project: shop}

	renamed, changed := approved, approved
	renamed.Rule = "other"
	changed.Match = effect.Match{Tool: []string{"Bash", "Read"}}

	for name, c := range map[string]struct {
		scope        policy.Scope
		dir, command string
		want         bool
	}{
		"the approved rule and project": {approved, shop, "cat src/a.txt", true},
		"another rule":                  {renamed, shop, "cat src/a.txt", false},
		"another match":                 {changed, shop, "cat src/a.txt", false},
		"a file of another project":     {approved, shop, "cat " + other + "/a.txt", false},
		"a command outside the project": {approved, shop + "/..", "date", false},
	} {
		t.Run(name, func(t *testing.T) {
			call := governtest.CommandIn(t, "a", c.dir, c.command)
			check.Equal(t, policy.NewEvaluator(active).Covers(c.scope, call, &policy.Facts{}), c.want)
		})
	}
}
