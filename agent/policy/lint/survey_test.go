package lint

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
)

func TestSurvey_Warnings(t *testing.T) {
	money := []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}}
	calls := fakeLedger{
		{Tool: "refund", Arguments: `{"amount":20,"currency":"BTC"}`},
		{Tool: "refund", Arguments: `{"amount":20,"currency":"USD","note":"…"}`},
		{Tool: "refund", ArgumentsState: wire.ArgumentsErased},
		{Tool: "pay", Effects: money, Arguments: `{"total":{"value":1,"currency_code":"EUR"}}`},
		{Tool: "tip", Effects: money, Arguments: `{"cents":5}`},
		{Tool: "secret", ArgumentsState: wire.ArgumentsPrivate},
		{Tool: "remit", Effects: []effect.Effect{{Labels: effect.Undeclared}}, Arguments: `{"n":1}`},
	}
	const inDollars = ` && args.currency == "USD"`

	for rule, want := range map[string][]string{
		`deny: {tool: refund}, when: has(args.amout) && args.amout > 1` + inDollars: {
			"when: no recorded call of refund has the argument amout (2 calls checked): did you mean amount?",
		},
		`deny: {tool: tip}, above: {sum: cent, limit: 1, per: day}`: {"above: no recorded call of tip has the argument cent"},
		`deny: {tool: tip}, when: '"cc" in args'`:                   {"has the argument cc"},
		`deny: {tool: "ti*"}, when: 'args["Cents"] > 1'`:            {"did you mean cents?"},
		`deny: {tool: refund}, when: has(args.note)` + inDollars:    nil,
		`deny: {tool: secret}, when: args.a > 1`:                    nil,
		`deny: {tool: unused}, when: args.a > 1`:                    nil,

		`deny: {does: pays}, when: tool == "tip" && args.amount > 1`: {"has the argument amount (1 call checked)"},
		`deny: {does: pays}, when: tool != "tip" || args.cents > 1`:  nil,

		`deny: {tool: refund}, when: args.amount > 1`:                    {"add a condition on args.currency"},
		`deny: {tool: refund}, above: {sum: amount, limit: 1, per: day}`: {"above: no rule reads the currency of refund"},
		`deny: {tool: pay}, when: args.total.valeu > 1`:                  {"args.total.currency_code", "did you mean value?"},
		`deny: {tool: pay}, when: args.total.currency_code != "EUR"`:     nil,
		`deny: {tool: refund}`:                                           nil,

		`deny: {tool: refund}, when: args.amount > 1}, {name: b, deny: {tool: refund}, when: true` + inDollars: nil,

		`deny: {does: pays}, when: tool == "Tip"`: {"does not match the recorded tool tip"},
		`ask: {tool: remit}, when: args.n > 1`:    {"tool remit is not declared"},
	} {
		file := mustRead(t, "tools: {refund: {does: pays}}\nrules: [{name: a, "+rule+"}]")
		run := &DryRun{Active: file.Policy, Next: file.Policy, Survey: NewSurvey(file, file.Policy, nil)}
		impact, err := run.Run(t.Context(), slices.Clone(calls))
		if err != nil {
			t.Fatal(err)
		}

		got := impact.Warnings
		if len(got) != len(want) {
			t.Errorf("%s: got the warnings %v, want %q", rule, got, want)
		}
		for _, text := range want {
			if !strings.Contains(got.Error(), text) {
				t.Errorf("%s: got the warnings %v, want %q", rule, got, text)
			}
		}
	}
}

func TestSurvey_ReadsOnePageForEachTool(t *testing.T) {
	file := mustRead(t, "rules: [{name: a, deny: {tool: [busy, rare]}, when: args.n > 1}]")
	busy := wire.Call{Tool: "busy", Arguments: `{"n":1}`}
	for pages, wantPartial := range map[int]bool{1: false, 50: true} {
		calls := append(slices.Repeat(fakeLedger{busy, busy}, pages), wire.Call{Tool: "rare", Arguments: `{"m":1}`})
		survey := NewSurvey(file, file.Policy, nil)

		isPartial, err := survey.ReadLatest(t.Context(), &failingLedger{calls, 3})
		if err != nil {
			t.Fatalf("%d pages: got %v, want a request for each tool, and one for MCP tools", pages, err)
		}
		if isPartial != wantPartial {
			t.Errorf("%d pages: partial is %v, want %v", pages, isPartial, wantPartial)
		}
		if got := survey.Warnings(); len(got) != 1 || !strings.Contains(got[0].Message, "of rare") {
			t.Errorf("%d pages: got %v, want a warning about the rare tool", pages, got)
		}
	}
}
