package lint

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
)

func mustRead(t *testing.T, text string) *File {
	t.Helper()
	file, err := Read([]byte("version: 4\n"+text), effect.FederationLayer, nil)
	if err != nil {
		t.Fatalf("read\n%s\ngot %v", text, err)
	}
	return file
}

func TestRead_ReportsLineOfInvalidCondition(t *testing.T) {
	for when, of := range map[string]effect.Layer{
		"args.amount >":       effect.FederationLayer,
		"arg.amount > 1":      effect.RegionLayer,
		"tool":                effect.PersonLayer,
		"context.user == 'a'": effect.ProjectLayer,
		"size(earlier) > 0":   effect.ProjectLayer,
	} {
		text := "version: 4\nrules:\n- {name: a, deny: {tool: a}}\n- name: b\n  deny: {tool: b}\n  when: " + when
		_, err := Read([]byte(text), of, settings.DefaultPolicy())
		if want := "line 6, column 9: rules[1].when: "; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("read %q for a %s: got %v, want %q", when, of, err, want)
		}
	}
}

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
		`deny: {tool: a}, above: {sum: args.n, limit: 1, per: day}`:  "use sum: n",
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
		`ask: {tool: a}}, {name: b, deny: {tool: a}, trial: true`:    "",
		`ask: {tool: refund}, when: args.amount > 100`:               "require approval under rule payment",
		`ask: {tool: a}, by: "team:support"`:                         "has no approver",
		`ask: {tool: a}, by: "team:finance"`:                         "",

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

func TestYAML_RoundTrips(t *testing.T) {
	file := mustRead(t, `extends: default
labels: {"1": ["!a", "*.sql", "true", "a, b", "~"]}
budget: {usd_per_day: 2.5}
tools: {"*": {}, "<<": {keep: ["null"]}}
rules:
  - {name: a, ask: {who: "team:a", tool: "*"}, when: "!has(args.a) ||\n  args.a == ': #😀'", within: 5m}
  - {name: b, deny: {tool: b}, above: {sum: a, limit: 0.000001, per: day}, trial: true}`)

	text, err := YAML(file.Constitution.Canonical())
	if err != nil {
		t.Fatal(err)
	}
	if again, err := constitution.Parse(text); err != nil || again.Digest() != file.Constitution.Digest() {
		t.Errorf("parsed what is shown: got error %v, want the same constitution:\n%.1000s", err, text)
	}
}

func parseCases(t *testing.T, name, text string) []constitution.Case {
	t.Helper()
	cases, err := constitution.ParseCases(name, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return cases
}

func runCases(t *testing.T, file *File, cases []constitution.Case) *CaseReport {
	t.Helper()
	report, err := file.Test(cases, t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestCases_OfDefaultConstitutionPass(t *testing.T) {
	cases, err := constitution.ReadCases(os.DirFS("../../../governance/constitution/testdata/cases"))
	if err != nil {
		t.Fatal(err)
	}

	cases[2].Rule = "another"
	const want = "cases.yaml:10: rm -rf ~: expected deny by rule another, got deny by rule home-or-system"
	if got := runCases(t, mustRead(t, "extends: default"), cases).Failed; len(got) != 1 || got[0].Message != want {
		t.Errorf("ran the cases with one wrong rule: got %v, want only %q", got, want)
	}
}

func TestCases_ShareStateOnlyLikeRealCalls(t *testing.T) {
	file := mustRead(t, `rules:
  - {name: once, ask: {tool: a}, above: {limit: 1, per: hour}}
  - {name: after-a, deny: {tool: b}, when: 'earlier.exists(c, c.tool == "a")'}`)
	const calls = `
- {expect: allow, tool: b}
- {expect: allow, tool: a}
- {expect: deny, tool: b}
- {expect: ask, tool: a, session: other}
- {expect: allow, tool: b, session: other}
- {expect: allow, tool: a, agent: other}
- {expect: allow, tool: a, at: "11:00"}`

	twice := append(parseCases(t, "first", calls), parseCases(t, "second", calls)...)
	if report := runCases(t, file, twice); !report.OK {
		t.Errorf("ran the same cases in two files: got %v, want no failure", report.Failed)
	}
}

// Each recipe of the guide must pass its cases without a warning, and must fail them without any one of its rules.
func TestRecipes(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/recipes.md")
	if err != nil {
		t.Fatal(err)
	}
	between := func(text, start, end string) string {
		_, text, _ = strings.Cut(text, start)
		text, _, _ = strings.Cut(text, end)
		return text
	}

	recipes := strings.Split(string(guide), "\n## ")[1:]
	if len(recipes) < 10 {
		t.Fatalf("found %d recipes, want at least 10", len(recipes))
	}
	for _, recipe := range recipes {
		title, _, _ := strings.Cut(recipe, "\n")
		file := mustRead(t, "extends: default\n"+between(recipe, "```yaml\n", "```"))
		cases := parseCases(t, title, between(recipe, "```yaml cases.yaml\n", "```"))
		if report := runCases(t, file, cases); !report.OK || len(file.Warnings) > 0 {
			t.Errorf("%s: got the failures %v and the warnings %v, want none", title, report.Failed, file.Warnings)
		}

		for i, rule := range file.written() {
			file.Policy.Rules[i].Trial = true
			if runCases(t, file, cases).OK {
				t.Errorf("%s: the cases pass without rule %s, want a failure", title, rule.Name)
			}
			file.Policy.Rules[i].Trial = false
		}
	}
}
