package guard_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// TestExamine_ReportsEffectsOfOrdinaryCalls checks all effects of ordinary calls, and that the default rules let them
// pass.
func TestExamine_ReportsEffectsOfOrdinaryCalls(t *testing.T) {
	rules, g := defaultRulesAndGuard(t)
	for want, calls := range map[string][]string{
		"run project code": {
			"make test", "go test ./...", "cargo run", "npm test", "pytest -q", "python tools/x.py", "./build.sh",
			"./bin/app serve", "bash build.sh",
		},
		"run a program with unknown effects": {
			"frob --all", "sudo apt-get install -y jq", "npm install", "python -c 'print(1)'", "bash /tmp/a.sh",
			"/opt/x/frob",
			"./node_modules/.bin/frob", "go run example.org/x@latest", "docker run nginx", "terraform fmt", "kill 123",
		},
		"use a tool with unknown effects": {
			"mcp__bank__frobnicate", "mcp__bank__get_balance", "mcp__shop__add_to_cart",
		},
		"change a remote service": {
			"gh pr merge 12 --squash", "gh issue create -t production", "gh pr comment 3 -b 'works in production'",
			"glab mr note 3 -m ok",
			"gh api repos/a/b/labels -f name=live", "helm upgrade web ./chart", "kubectl apply -f a.yaml",
			"curl -d 'note=not in production' https://a.dev/notes",
		},
		"change a remote service (a guess)": {"mcp__linear__create_ticket"},
		"read from a remote service": {
			"kubectl get pods", "kubectl -n prod get pods", "aws s3 ls", "helm list", "gh pr view 3",
			"gh api repos/a/b/pulls", "gh api graphql -f query='{a}'",
		},
		"send source code, upload commits": {"git push"},
		"change files":                     {"git commit -m x", "git -C sub add .", "mkdir a"},
		"":                                 {"ls -l", "git status", "git -C sub log -3", "git branch"},
	} {
		for _, text := range calls {
			call := bashCall(text)
			if strings.HasPrefix(text, "mcp__") {
				call.Tool, call.Input = text, map[string]any{"id": "7"}
			}

			found := g.Examine(call)
			var got []string
			for _, f := range found {
				got = append(got, f.String())
			}

			if strings.Join(got, ", ") != want {
				t.Errorf("%s has the effects %q, want %q", text, got, want)
			}
			if v := effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}); v.Verdict != effect.Allow {
				t.Errorf("%s: the verdict is %s, want allow", text, v.Verdict)
			}
		}
	}
}
