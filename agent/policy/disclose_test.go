package policy

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
)

func simulate(policy *settings.Policy, env Environment, tool, input string) Ruling {
	args, _ := ParseInput([]byte(input))
	return NewEvaluator(policy).Simulate(&Call{Tool: tool, Input: args, Dir: "/home/ada/shop"}, env)
}

func TestEvaluator_DisclosesInputsOfUnattendedAgents(t *testing.T) {
	const order = `{"order":7}`
	unattended := &effect.Who{Agent: "bot", Unattended: true}
	for _, c := range []struct {
		name              string
		who               *effect.Who
		standalone        bool
		tool, input, want string
	}{
		{"an unattended agent", unattended, false, "ship", order, order},
		{"a workstation's agent", &effect.Who{Agent: "ada.python"}, false, "ship", order, ""},
		{"an unknown agent on a workstation", nil, false, "ship", order, ""},
		{"an unknown agent in a container", nil, true, "ship", order, order},
		{"a request to a model", unattended, true, effect.ModelTool, order, ""},
		{"a memory", unattended, true, "mcp__bizra__remember", `{"text":"Ada is ill"}`, `{"text":"\u2026"}`},
	} {
		policy := settings.DefaultPolicy()
		policy.Standalone = c.standalone

		got := simulate(policy, Environment{Who: c.who}, c.tool, c.input)
		if got.Verdict != effect.Allow || got.Sent.Input != c.want {
			t.Errorf("%s: the guard says %s (%s) and sends %q, want it to allow and send %q",
				c.name, got.Verdict, got.Message, got.Sent.Input, c.want)
		}
	}
}

func TestEvaluator_NamesExemptionForLargeInput(t *testing.T) {
	input := `{"file":"` + strings.Repeat("x", attachment.TextBytesMax) + `"}`
	got := simulate(settings.DefaultPolicy(), Environment{Who: &effect.Who{Unattended: true}}, "upload", input)
	if got.Verdict != effect.Deny || !strings.Contains(got.Reason(), "`unless_tool`") {
		t.Errorf("the guard says %s: %s; want a denial that names unless_tool", got.Verdict, got.Reason())
	}
}

func TestEvaluator_NotesWhenLeaderWillReadTime(t *testing.T) {
	noon := time.Date(2027, time.January, 5, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		name, when     string
		private, trial bool
		want           bool
	}{
		{name: "a false condition on the time", when: "now.getHours() != 12", want: true},
		{name: "a true one", when: "now.getHours() == 12"},
		{name: "a private input", when: "now.getHours() != 12", private: true},
		{name: "audit mode", when: "now.getHours() != 12", trial: true},
		{name: "a condition on arguments", when: "args.order > 7"},
	} {
		policy := settings.DefaultPolicy()
		policy.Rules = []effect.Rule{
			{Name: "late", Decision: effect.Deny, When: effect.NewCondition("late", c.when), Trial: c.trial},
		}

		env := Environment{Who: &effect.Who{Unattended: !c.private}, Now: noon}
		if got := simulate(policy, env, "ship", `{"order":7}`); got.ClearedByTime != c.want {
			t.Errorf("%s: ClearedByTime is %t, want %t", c.name, got.ClearedByTime, c.want)
		}
	}
}
