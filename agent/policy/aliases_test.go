package policy_test

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAliases_RuleAppliesUnderBareName(t *testing.T) {
	const (
		tool  = "mcp__shop__export"
		limit = ", above: {sum: amount, limit: 100, per: day}"
	)
	for _, c := range []struct {
		rule string
		want effect.Verdict
		by   string
		says string
	}{
		{rule: `deny: {tool: export}`, want: effect.Deny},
		{rule: `deny: {tool: 'Exp*'}`, want: effect.Deny},
		{rule: `ask: {tool: export}, by: owner`, want: effect.Ask, by: effect.ByOwner},
		{rule: `deny: {tool: export}, when: args.amount > 10`, want: effect.Deny},
		{rule: `deny: {tool: export}, when: args.missing > 10`, want: effect.Deny, says: "could not be evaluated"},
		{rule: `deny: {tool: '*'}, when: 'tool == "export"'`, want: effect.Deny},
		{rule: `deny: {tool: '*'}, when: 'tool.matches("^(export|import)$")'`, want: effect.Deny},
		{rule: `deny: {tool: '*'}, when: 'earlier.exists(c, c.tool == "verify")'`, want: effect.Deny},

		{rule: `deny: {tool: [port, shop, import]}`},
		{rule: `deny: {tool: export}, when: args.amount > 50`},
		{rule: `deny: {tool: export}, when: '!earlier.exists(c, c.tool == "verify")'`},
		{rule: `deny: {tool: export}, when: '!earlier.exists(c, c.tool == "mcp__shop__verify")'`},

		// An exemption by the full name stays, and the bare name gives none.
		{rule: `deny: {tool: export, unless_tool: 'mcp__shop__*'}`},
		{rule: `deny: {tool: '*'}, when: 'tool != "mcp__shop__export"'`},
		{rule: `deny: {tool: '*', unless_tool: export}`, want: effect.Deny},
		{rule: `deny: {tool: '*'}, when: 'tool != "export"'`, want: effect.Deny},

		// Only the region could check these.
		{rule: `ask: {tool: export}, by: 'team:finance'`, want: effect.Deny, says: "write `" + tool},
		{rule: `ask: {tool: export}, by: 'team:finance'` + limit, want: effect.Deny, says: "write `" + tool},
		{rule: `ask: {tool: export}` + limit, want: effect.Ask, says: "write `" + tool},
		{rule: `deny: {tool: export}` + limit, want: effect.Ask, by: effect.ByOwner, says: "write `" + tool},
		{rule: `deny: {tool: export}, above: {sum: amount, limit: 5, per: day}`, want: effect.Deny, says: "alone"},
		{rule: `deny: {tool: [export, mcp__shop__export]}` + limit},
		{
			rule: `ask: {tool: '*'}}, {name: s, ask: {tool: export}` + limit,
			want: effect.Ask, says: "write `" + tool,
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			evaluator := policy.NewEvaluator(policyWith("rules: [{name: r, " + c.rule + "}]"))
			env := policy.Environment{Earlier: []condition.EarlierCall{{Tool: "mcp__shop__verify", Done: true}}}

			got := evaluator.Simulate(governtest.NewCall(t, tool, `{"amount":20}`), env)

			check.Equal(t, got.Verdict, cmp.Or(c.want, effect.Allow))
			if got.ByAlias && len(got.ApprovalRules) < 2 {
				check.Equal(t, got.Shared, effect.Allow)
			}
			if c.want == effect.Ask {
				check.Equal(t, got.ApprovalRules[0].By, c.by)
			}
			if !strings.Contains(got.Message, c.says) {
				t.Errorf("the message is %q, want %q in it", got.Message, c.says)
			}
		})
	}
}

func TestAliases_OncePerOrderUnderBareName(t *testing.T) {
	for isSameTool, declared := range map[string]string{
		`c.tool == tool`: "refund", `tool == c.tool`: "mcp__shop__refund", `c.tool.endsWith("__refund")`: "refund",
	} {
		once := `rules: [{name: r, deny: {tool: refund},
  when: 'earlier.exists(c, ` + isSameTool + ` && has(c.args.order) && c.args.order == args.order)'}]`
		evaluator := policy.NewEvaluator(policyWith("tools: {" + declared + ": {keep: [order]}}\n" + once))
		first := evaluator.ToEarlierCall(governtest.NewCall(t, "mcp__shop__refund", `{"order":1}`), time.Time{})
		env := policy.Environment{Earlier: []condition.EarlierCall{first}}

		for input, want := range map[string]effect.Verdict{`{"order":1}`: effect.Deny, `{"order":2}`: effect.Allow} {
			check.Equal(t, evaluator.Simulate(governtest.NewCall(t, "mcp__shop__refund", input), env).Verdict, want)
		}
	}
}

func TestAliases_PolicyAppliesToSpellingOfCLI(t *testing.T) {
	rule := func(text string) string { return "rules: [{name: r, " + text + "}]\n" }
	limit := func(tool string) string { return rule("deny: {tool: " + tool + "}, above: {limit: 5, per: day}") }
	pays := func(tool string) string { return rule("ask: {does: pays}") + "tools: {" + tool + ": {does: pays}}" }

	for name, c := range map[string]struct {
		call, policy string // the call is a CLI, its spelling and its servers
		tool         string
		want         effect.Verdict
		counted      int
	}{
		"standard name": {"opencode shop_go shop", limit("mcp__shop__go"), "mcp__shop__go", effect.Allow, 1},
		"no settings":   {"copilot shop-go", limit("mcp__shop__go"), "mcp__shop__go", effect.Allow, 1},
		"lost dashes":   {"codex mcp__a_b__c_d", limit("mcp__a-b__c-d"), "mcp__a-b__c-d", effect.Allow, 1},
		"lost dot":      {"claude mcp__a_b__go", limit("'mcp__a.b__*'"), "mcp__a.b__go", effect.Allow, 1},

		"own limit":       {"opencode shop_go shop", limit("shop_go"), "shop_go", effect.Allow, 1},
		"own declaration": {"gemini mcp_shop_go shop", pays("mcp_shop_go"), "mcp_shop_go", effect.Ask, 0},
		"own exemption": {
			"copilot shop-go shop", rule("deny: {tool: '*', unless_tool: 'shop-*'}"), "shop-go", effect.Allow, 0,
		},
		"own condition": {
			"copilot shop-go shop", rule(`deny: {tool: '*'}, when: 'tool.startsWith("shop-")'`),
			"shop-go", effect.Deny, 0,
		},
		"both names": {"copilot shop-go shop", limit("[shop-go, mcp__shop__go]"), "mcp__shop__go", effect.Allow, 1},
		"own declaration beside a limit": {
			"copilot shop-go shop", limit("mcp__shop__go") + "tools: {shop-go: {does: changes}}",
			"mcp__shop__go", effect.Allow, 1,
		},

		"shorter server": {
			"copilot shop-eu-go shop shop-eu", rule("deny: {tool: 'mcp__shop__*'}"), "mcp__shop-eu__go", effect.Deny, 0,
		},
		"shorter server pays": {
			"copilot shop-eu-go shop shop-eu", pays("'mcp__shop__*'"), "mcp__shop-eu__go", effect.Ask, 0,
		},
		"unlisted server inherits no declaration": {
			"copilot shop-admin-delete_customer shop", rule("ask: {does: delete}") + "tools: {'mcp__shop__*': {does: reads}}",
			"mcp__shop__admin-delete_customer", effect.Ask, 0,
		},
		"unlisted server inherits no exemption": {
			"copilot shop-admin-go shop", rule("deny: {tool: 'mcp__*', unless_tool: 'mcp__shop__*'}"),
			"mcp__shop__admin-go", effect.Deny, 0,
		},
		"exact exemption with a dash": {
			"copilot shop-get-all shop", rule("deny: {tool: '*', unless_tool: mcp__shop__get-all}"),
			"mcp__shop__get-all", effect.Allow, 0,
		},
		"exemption of all servers": {
			"copilot shop-get-all shop", rule("deny: {tool: '*', unless_tool: 'mcp__*'}"), "mcp__shop__get-all", effect.Allow, 0,
		},
		"read with a dash":        {"copilot notion-get-page notion", "extends: default", "mcp__notion__get-page", effect.Allow, 0},
		"server is no verb":       {"copilot query-drop-table query", "extends: default", "mcp__query__drop-table", effect.Ask, 0},
		"nor is a part of it":     {"copilot my-search-remit", "extends: default", "my-search-remit", effect.Ask, 0},
		"unlisted server is none": {"copilot search-remit", "extends: default", "search-remit", effect.Ask, 0},
		"exact name with a dash": {
			"copilot shop-get-all shop", limit("mcp__shop__get-all"), "mcp__shop__get-all", effect.Allow, 1,
		},
		"shorter server is absent": {
			"copilot shop-eu-go shop-eu", rule("deny: {tool: 'mcp__shop__*'}"), "mcp__shop-eu__go", effect.Allow, 0,
		},
		"longer server is unlisted": {
			"opencode shop_eu_go shop", rule("deny: {tool: 'mcp__shop_eu__*'}"), "mcp__shop__eu_go", effect.Deny, 0,
		},
		"end of a name is no bare name": {
			"opencode shop_eu_go shop", rule("deny: {tool: go}"), "mcp__shop__eu_go", effect.Allow, 0,
		},
		"guess gives no exemption": {
			"opencode shop_go", rule("deny: {tool: '*', unless_tool: 'mcp__shop__*'}"), "shop_go", effect.Deny, 0,
		},
		"other punctuation gives no exemption": {
			"claude mcp__a_b__go", rule("deny: {tool: '*', unless_tool: 'mcp__a-b__*'}"),
			"mcp__a_b__go", effect.Deny, 0,
		},
		"tool of the CLI": {
			"opencode plan_exit", rule("deny: {tool: ['mcp__*', exit]}"), "plan_exit", effect.Allow, 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			evaluator := policy.NewEvaluator(policyWith(c.policy))
			words := strings.Fields(c.call)
			read := mcpname.Read(words[0], words[1], func() []string { return words[2:] })
			call := governtest.NewCall(t, read.Tool(), `{}`)
			call.MCP = read

			got := evaluator.Simulate(call, policy.Environment{})

			check.Equal(t, evaluator.Declare(call).Tool, c.tool)
			check.Equal(t, got.Verdict, c.want)
			check.Equal(t, len(got.Counted), c.counted)
		})
	}
}

func TestAliases_PatternKeepsArgumentsOfToolWithDash(t *testing.T) {
	evaluator := policy.NewEvaluator(policyWith("tools: {'mcp__shop__*': {does: changes, keep: [order]}}"))
	call := governtest.NewCall(t, "mcp__shop__get-label", `{"order":1}`)
	call.MCP = mcpname.Read("copilot", "shop-get-label", func() []string { return []string{"shop"} })

	check.Equal(t, evaluator.ToEarlierCall(call, time.Time{}).Args.Canonical(), `{"order":1}`)
}

func TestAliases_EarlierCallsHaveAliases(t *testing.T) {
	for _, c := range []struct {
		cli, earlier, spelling, when string
		want                         effect.Verdict
	}{
		{"copilot", "crm-list-people", "shop-go", `earlier.exists(c, c.tool == "list-people")`, effect.Deny},
		{"copilot", "crm-list-people", "shop-go", `!earlier.exists(c, c.tool == "list-people")`, effect.Allow},
		{"copilot", "crm-list-people", "shop-go", `earlier.exists(c, c.tool.startsWith("mcp__crm__"))`, effect.Deny},
		{"claude", "mcp__shop__go", "mcp__shop__go", `!earlier.exists(c, c.tool == tool)`, effect.Allow},
		{"claude", "mcp__shop__go", "mcp__shop__go", `earlier.exists(c, c.tool in [tool, "cancel"])`, effect.Deny},
		{"claude", "mcp__shop__go", "mcp__shop__go", `tool in earlier.map(c, c.tool)`, effect.Deny},
	} {
		evaluator := policy.NewEvaluator(policyWith("rules: [{name: r, deny: {tool: go}, when: '" + c.when + "'}]"))
		read := mcpname.Read(c.cli, c.spelling, func() []string { return []string{"shop"} })
		call := governtest.NewCall(t, read.Tool(), `{}`)
		call.MCP = read

		got := evaluator.Simulate(call, policy.Environment{Earlier: []condition.EarlierCall{{Tool: c.earlier}}})

		if got.Verdict != c.want {
			t.Errorf("%s after %s in %s: the verdict is %s, want %s", c.when, c.earlier, c.cli, got.Verdict, c.want)
		}
	}
}

func TestAliases_ProjectRulesKeepSpellingOfCLI(t *testing.T) {
	project := t.TempDir()
	check.NoError(t, os.WriteFile(project+"/"+settings.FileProjectRules, []byte(`
rules:
  - {name: own, deny: {tool: shop-go}}
  - {name: listed, deny: {tool: '*', unless_tool: [shop-go, shop-look]}}`), 0o600))

	rules := map[string]string{"shop-go": "project/own", "shop-look": "", "shop-x": "project/listed"}
	for spelling, rule := range rules {
		read := mcpname.Read("copilot", spelling, func() []string { return []string{"shop"} })
		call := governtest.NewCall(t, read.Tool(), `{}`)
		call.MCP = read

		got := policy.NewEvaluator(policyWith("rules: []")).Simulate(call, policy.Environment{Project: project})

		check.Equal(t, got.Rule, rule)
	}
}

func TestCall_HasToolInSpellingOfOtherIntegration(t *testing.T) {
	hook := policy.Call{Tool: "mcp__shop__get_all", MCP: mcpname.Name{Spelling: "shop_get_all"}}
	proxy := policy.Call{Tool: "mcp__server__get-all", Event: policy.EventMCP}

	check.Equal(t, hook.HasTool("shop_get_all"), true)
	check.Equal(t, hook.HasTool("mcp__other__get_all"), false)
	check.Equal(t, proxy.HasTool(hook.Tool), true)
	check.Equal(t, proxy.HasTool("mcp__shop__forget_all"), false)
}
