package lint

import (
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"

	"github.com/bizra/bizra/governance/constitution"
)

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
	guide, err := os.ReadFile("../../../docs/agents/recipes.md")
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
		file, err := Read([]byte("version: 2\nextends: default\n"+between(recipe, "```yaml\n", "```")), effect.FederationLayer, nil)
		if err != nil {
			t.Fatalf("%s: %v", title, err)
		}
		cases := parseCases(t, title, between(recipe, "```yaml cases.yaml\n", "```"))
		if report := runCases(t, file, cases); !report.OK || len(file.Warnings) > 0 {
			t.Errorf("%s: got the failures %v and the warnings %v, want none", title, report.Failed, file.Warnings)
		}

		for i, rule := range file.ownRules() {
			file.Policy.Rules[i].Audit = true
			if runCases(t, file, cases).OK {
				t.Errorf("%s: the cases pass without rule %s, want a failure", title, rule.Name)
			}
			file.Policy.Rules[i].Audit = false
		}
	}
}

func TestCases_CountEffectsTowardLimit(t *testing.T) {
	file := mustRead(t, "rules: [{name: once, deny: {does: write}, above: {limit: 1, per: hour}}]")
	writes := []effect.Effect{{Does: effect.Write}}
	cases := []constitution.Case{{Effects: writes, Expect: effect.Allow}, {Effects: writes, Expect: effect.Deny}}
	if report := runCases(t, file, cases); !report.OK {
		t.Errorf("got %v, want that only the second write is denied", report.Failed)
	}
}

func TestCases_ExplainFailedCondition(t *testing.T) {
	file := mustRead(t, "rules: [{name: large, deny: {tool: a}, when: args.amount > 1}]")
	got := runCases(t, file, parseCases(t, "cases", "- {expect: allow, tool: a}")).Failed
	if len(got) != 1 || !strings.Contains(got[0].Message, "no such key: amount") {
		t.Errorf("got %v, want one failure that names the missing argument", got)
	}
}

func TestCases_CountApprovedCall(t *testing.T) {
	file := mustRead(t, `rules:
  - {name: each, ask: {tool: refund}}
  - {name: total, deny: {tool: refund}, above: {sum: amount, limit: 1000, per: day}}
  - {name: after, deny: {tool: close}, when: 'earlier.exists(c, c.tool == "refund")'}`)
	cases := parseCases(t, "cases", `
- {expect: ask, tool: refund, args: {amount: 900}}
- {expect: allow, tool: close}
- {expect: ask, tool: refund, args: {amount: 500}, approved: true}
- {expect: allow, tool: refund, args: {amount: "400"}, approved: true}
- {expect: deny, tool: close}
- {expect: deny, tool: refund, args: {amount: 101}, approved: true}
- {expect: ask, tool: refund, args: {amount: 100}}
- {expect: allow, tool: refund, args: {amount: 101}, approved: true}`)

	if got := runCases(t, file, cases).Failed; len(got) != 1 || got[0].Line != 9 {
		t.Errorf("got %v, want only the last case to fail, because no approval overrides a denial", got)
	}
}

func TestCases_Version2CountsMCPToolUnderBareName(t *testing.T) {
	file, err := Read([]byte(`version: 2
rules: [{name: daily, deny: {tool: refund}, above: {sum: amount, limit: 500, per: day}}]`), effect.FederationLayer, nil)
	if err != nil {
		t.Fatal(err)
	}

	cases := parseCases(t, "cases", `
- {expect: allow, agent: shop.a, tool: mcp__shop__refund, args: {amount: 300}}
- {expect: allow, agent: shop.b, tool: refund, args: {amount: 300}}
- {expect: deny, rule: daily, agent: shop.a, tool: refund, args: {amount: 300}}`)
	if report := runCases(t, file, cases); !report.OK {
		t.Error(report.Failed)
	}
}
