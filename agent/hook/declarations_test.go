package hook

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
)

func TestHistory_ProposesDeclarationsOnlyForForeignTools(t *testing.T) {
	const codex = `{"payload":{"type":"function_call","namespace":%q,"name":%q,"arguments":"{}"}}`
	for line, want := range map[string]string{
		fmt.Sprintf(codex, "collaboration", "spawn_agent"):                      `{}`,
		fmt.Sprintf(codex, "codex_tui", "frobnicate"):                           `{}`,
		fmt.Sprintf(codex, "mcp__shop", "frobnicate"):                           `{"mcp__shop__frobnicate":{"does":"changes"}}`,
		`{"message":{"content":[{"type":"tool_use","name":"New","input":{}}]}}`: `{}`,
		`{"toolCalls":[{"name":"frobnicate","args":{}}]}`:                       `{}`,
		`{"message":{"parts":[{"functionCall":{"name":"new","args":{}}}]}}`:     `{}`,
	} {
		report := replayHistory(t, "", line)
		if got := jsonOf(report.Declarations); got != want {
			t.Errorf("%s needs the declarations %s, want %s", line, got, want)
		}
		if report.Calls != 1 || report.Asked != len(report.Declarations) {
			t.Errorf("%s: got %s, want one call that is held only if it needs a declaration", line, jsonOf(report))
		}
	}
}

func TestSimulate_HoldsToolsOfApplicationNamedLikeCLI(t *testing.T) {
	evaluator := policy.NewEvaluator(settings.DefaultPolicy())
	for _, test := range []struct {
		agent, event string
		ofClaudeCode bool
		want         effect.Verdict
	}{
		{"gemini", "BeforeTool", false, effect.Allow},
		{"gemini", "", false, effect.Ask},
		{"billing", "", true, effect.Allow},
	} {
		call := &policy.Call{Agent: test.agent, Event: test.event, Session: "s", Tool: "remit"}
		call.OfClaudeCode = test.ofClaudeCode
		if got := evaluator.Simulate(call, policy.Environment{}).Verdict; got != test.want {
			t.Errorf("a call of %s with the event %q: got %s, want %s", test.agent, test.event, got, test.want)
		}
	}
}
