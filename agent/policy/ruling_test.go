package policy_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/origin"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
)

// TestOnlyReads: harmless changes have no effects, but must not count as reading.
func TestOnlyReads(t *testing.T) {
	evaluator := policy.NewEvaluator(settings.DefaultPolicy())
	for command, want := range map[string]bool{
		"ls -la":                       true,
		"cd /srv && df -h | head -n 3": true,
		"cat a.txt":                    true,
		"touch a":                      false,
		"git commit -m x":              false,
		"echo x > a.txt":               false,
		"cat a; touch b":               false,
		"ls $(touch a)":                false,
		"ls\ntouch a":                  false,
		"ls | tee a":                   false,
		"":                             false,
	} {
		e := governtest.CallFromEvent(t, governtest.BashBefore("s", "t", command))
		ruled := evaluator.EvaluateAnonymous(policy.Environment{Home: "/home/ada"}.GuardCall(e))
		if got := ruled.OnlyReads(e); got != want {
			t.Errorf("%q only reads: %v, want %v", command, got, want)
		}
	}

	for tool, want := range map[string]bool{
		"Read":             true,
		"read_file":        true,
		"Write":            false,
		"mcp__files__read": false,
	} {
		e := governtest.CallFromEvent(t, governtest.ToolEvent("PreToolUse",
			"s", tool, "t", `"tool_input":{"file_path":"/home/ada/shop/a.txt","content":"x"}`))
		ruled := evaluator.EvaluateAnonymous(policy.Environment{Home: "/home/ada"}.GuardCall(e))
		if got := ruled.OnlyReads(e); got != want {
			t.Errorf("the tool %s only reads: %v, want %v", tool, got, want)
		}
	}
}

func TestExplainRating_SaysWhereTargetsCameFrom(t *testing.T) {
	link := origin.Target{Kind: origin.Link, Text: "drop.example", Provenance: origin.Prose, Source: "WebFetch"}
	for want, noise := range map[string][]origin.Target{
		"too large to check all of its targets":                 {{Kind: origin.Unrated}},
		"the result of `WebFetch`, and this call may send data": {link},
		"`eve` did not come from you or from any tool result":   {{Kind: origin.Name, Text: "eve"}},
		"The call has 20 such targets.":                         slices.Repeat([]origin.Target{link}, 20),
	} {
		ruled := policy.Ruling{Rating: origin.Rating{Noise: noise}}
		if got := ruled.ExplainRating(); strings.Count(got, want) != 1 {
			t.Errorf("got %q, want %q once", got, want)
		}
	}
}
