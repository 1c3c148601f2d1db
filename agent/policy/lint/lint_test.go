package lint

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"

	"github.com/bizra/bizra/sdk/wire"
)

func TestWarnings(t *testing.T) {
	const head = "extends: default\nlabels: {bare: []}\ntools: {refund: {does: pays, keep: [order]}}\n"
	agents := []wire.Agent{
		{AgentID: "1", Name: "bot", Teams: []string{"support"}},
		{AgentID: "fay", Approver: true, Teams: []string{"finance"}},
	}
	for rules, want := range map[string]string{
		`deny: {tool: get_a, unless_tool: "get_*"}`:                  "unless_tool exempts",
		`deny: {tool: "get_*", unless_tool: get_a}`:                  "",
		`deny: {who: "team:support", unless_who: "team:*"}`:          "unless_who exempts",
		`deny: {who: "agent:bot", unless_who: "team:*"}`:             "",
		`deny: {who: "team:suport"}`:                                 "does not match any agent",
		`deny: {label: bare}`:                                        "label bare can never",
		`deny: {label: model-pool}`:                                  "",
		`deny: {tool: refnud}`:                                       "did you mean refund",
		`deny: {tool: [refund, "refun*", resend_mail]}`:              "",
		`deny: {tool: a}, when: 'tool != "refnud"'`:                  "did you mean refund",
		`deny: {unless_tool: refnud}`:                                "did you mean refund",
		`deny: {tool: a}, when: 'tool.startsWith("Ref")'`:            "case-sensitive",
		`deny: {tool: a}, above: {sum: a b, limit: 1, per: day}`:     "it has a space",
		`ask: {what: money}, when: args.amount > 100`:                "require approval under rule payment",
		`ask: {does: pays}, when: args.amount > 100`:                 "require approval under rule payment",
		`ask: {does: read, what: money}, when: args.amount > 100`:    "",
		`deny: {tool: Refund}`:                                       "",
		`deny: {tool: a}, when: "false"`:                             "always false",
		`deny: {tool: a}, when: "earlier.all(c, c.args.id == 1)"`:    "keep: [id]",
		`deny: {tool: a}, when: "earlier.all(c, c.args.order == 1)"`: "",
		`ask: {does: delete, what: personal, where: home}`:           "rule personal-files denies",
		`ask: {tool: a}}, {name: b, deny: {unless_tool: b}`:          "rule b denies",
		`ask: {tool: "b*"}}, {name: b, deny: {unless_tool: bb}`:      "",
		`ask: {tool: a}}, {name: b, deny: {tool: a}, audit: true`:    "",
		`ask: {tool: refund}, when: args.amount > 100`:               "require approval under rule payment",
		`ask: {tool: a}, by: "team:support"`:                         "has no approver",
		`ask: {tool: a}, by: "team:finance"`:                         "",

		`deny: {tool: a}, when: "args.n > 9 || args.user != context.user"`:     "a rule of its own",
		`deny: {tool: a}, when: "!(args.n <= 9 && args.user == context.user)"`: "a rule of its own",
		`deny: {tool: a}, when: "size(earlier) > 3 || (args.n > 9 || false)"`:  "a rule of its own",
		`deny: {tool: a}, when: "context.plan == 'free' && args.tip > 10"`:     "",
		`deny: {tool: a}, when: "!(context.plan == 'paid' || args.tip <= 10)"`: "",
		`deny: {tool: a}, when: "args.n > 9 || args.tip > 10"`:                 "",

		`ask: {origin: outside}, by: "team:finance"`:                "can't confirm",
		`ask: {what: money}, when: context.vip, by: "team:finance"`: "are denied",
		`ask: {tool: a}, when: context.vip, by: "team:finance"`:     "",

		`ask: {tool: a}, by: owner}, {name: b, ask: {tool: a}, by: "team:finance"`: "can never be approved",

		`ask: {tool: a}, by: "team:finance"}, {name: b, ask: {tool: a}, by: "team:legal"`: "can never be approved",
	} {
		file := mustRead(t, head+"rules: [{name: a, "+rules+"}]")
		file.CheckNames(agents)
		if got := file.Warnings; (len(got) == 0) != (want == "") || !strings.Contains(got.Error(), want) {
			t.Errorf("checked %s: got the warnings %v, want %q", rules, got, want)
		}
	}
}

func TestCheckConditions_NamesInvalidRule(t *testing.T) {
	rules := []effect.Rule{{Name: "plain"}, {Name: "cut", When: effect.NewCondition("cut", "args.a >")}}
	if err := CheckConditions(rules); err == nil || !strings.Contains(err.Error(), "invalid condition in rule cut") {
		t.Errorf("got %v, want an error about the second rule", err)
	}
}
