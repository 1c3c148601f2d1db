package guard_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// These formats once passed, when the guard had only its own list of prefixes.
func TestPostingATokenIsDenied(t *testing.T) {
	rules, g := readRules(t)
	random := strings.Repeat("V3H2KwstZKS9JfQyGb9hLt6QLwdibXcNYWFx", 8)
	for vendor, token := range map[string]string{
		"Hugging Face": "hf_" + "kRmVqLpZsWdHnBcJfGtYuAeXoQwErTzUiO",
		"Bedrock":      "ABSK" + random[:120],
		"1Password":    "ops_eyJ" + random,
		"RubyGems":     "rubygems_" + strings.Repeat("9d61b19def5a60ba844af492", 2),
		"Artifactory":  "AKCp" + random[:69],
	} {
		found := g.Examine(bash("gh issue comment 1 --body 'use " + token + " here'"))
		if got := effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}).Verdict; got != effect.Deny {
			t.Errorf("a comment with a token of %s gets %s, want deny", vendor, got)
		}
	}
}
