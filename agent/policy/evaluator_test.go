package policy_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestEvaluator_MatchesToolNamesAndDeclarations(t *testing.T) {
	evaluator := policy.NewEvaluator(policyWith(`
tools: {"zap_*": {does: pays}, zap_one: {keep: [id]}, frob: {keep: [id]}, refund_list: {does: reads}}
rules:
  - {name: payment, ask: {does: [send, write], what: money}}
  - {name: closed, deny: {tool: [settle, "old_*"], unless_tool: old_list}}`))

	for tool, want := range map[string]string{
		"Settle": "closed", "OLD_x": "closed", "old_List": "closed", "old_list": "", "settled": "",
		"Zap_all": "payment", "zap_one": "payment", "frob": "payment", "refund_list": "",
	} {
		call := governtest.CallWithID(t, "1", tool, `{"id":1}`)
		if tool == "frob" {
			call.Declared = &effect.Declaration{Does: "pays"}
		}
		if got := evaluator.Simulate(call, policy.Environment{}).Rule; got != want {
			t.Errorf("%s is stopped by the rule %q, want %q", tool, got, want)
		}
	}
}

func TestEvaluator_PrefersCentralDeclarations(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	governtest.WriteToolDeclarations(t, h, effect.Declarations{
		"mcp__a__*":     {Does: "pays"},
		"mcp__a__get_*": {Does: "reads"},
		"mcp__a__get_x": {Arguments: map[string]string{"text": "command"}},
	})
	active, err := h.Policy()
	check.NoError(t, err)

	for tool, rule := range map[string]string{
		"mcp__a__note":  "payment",
		"mcp__a__get_y": "",
		"mcp__a__get_x": "personal-files",
		"mcp__b__note":  "",
	} {
		call := governtest.NewCall(t, tool, `{"text":"`+governtest.DeniedCommand+`"}`)
		call.Declared = &effect.Declaration{Does: "changes"}
		live := h.Before(t.Context(), call)
		replayed := policy.NewEvaluator(active).Simulate(call, policy.Environment{})
		t.Run(tool, func(t *testing.T) {
			check.Equal(t, live.Rule, rule)
			check.Equal(t, replayed.Rule, rule)
		})
	}
}

// The developer says that the tool only reads. The leader does not know that, and goes by its name.
func TestEvaluator_AnalyzesDisclosedInputLikeLeader(t *testing.T) {
	call := governtest.NewCall(t, "delete_database", `{"name":"shop"}`)
	call.Declared = &effect.Declaration{Does: "reads"}

	for _, sends := range []bool{false, true} {
		active := settings.DefaultPolicy()
		active.SendsInput = sends

		ruled := policy.NewEvaluator(active).Simulate(call, policy.Environment{})
		if got := slices.ContainsFunc(ruled.Effects, effect.Effect.Changes); got != sends {
			t.Errorf("input sent: %v; the signed effects are %v, want a change: %v", sends, ruled.Effects, sends)
		}
	}
}

func TestEvaluator_IgnoresCommandsInMemoryText(t *testing.T) {
	token := "ghp_" + strings.Repeat("aB3dE5gH7", 4)
	for _, c := range []struct {
		tool, name, text string
		allowed          bool
	}{
		{"mcp__bizra__remember", "text", "rm -rf ~", true},
		{"mcp__bizra__recall", "query", "DROP TABLE orders", true},
		{"mcp__bizra__forget", "id", "0123456789ab", true},
		{"mcp__db__recall", "query", "DROP TABLE orders", false},
		{"mcp__bizra__recall", "statement", "DROP TABLE orders", false}, // another server has taken the name
		{"mcp__bizra__remember", "text", token, false},
	} {
		input, _ := policy.ParseInput([]byte(`{"` + c.name + `":` + strconv.Quote(c.text) + `}`))
		if ruled := policy.NewEvaluator(settings.DefaultPolicy()).Simulate(&policy.Call{Tool: c.tool, Input: input}, policy.Environment{}); (ruled.Verdict == effect.Allow) != c.allowed {
			t.Errorf("%s with %s %q: %s by %q, want allowed: %v", c.tool, c.name, c.text, ruled.Verdict, ruled.Rule, c.allowed)
		}
	}
}

func TestEvaluator_KnowsEffectsOfMemoryTools(t *testing.T) {
	for tool, want := range map[string]string{
		"mcp__bizra__remember": "store a memory",
		"mcp_bizra_recall":     "read local memory",
		"bizra-forget":         "delete local memory",
	} {
		t.Run(tool, func(t *testing.T) {
			ruled := policy.NewEvaluator(settings.DefaultPolicy()).Simulate(&policy.Call{Tool: tool}, policy.Environment{})
			if len(ruled.Effects) != 1 {
				t.Fatalf("the effects are %v, want only %s", ruled.Effects, want)
			}
			check.Equal(t, ruled.Effects[0].String(), want)
		})
	}
}
