package lint

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

func TestRead_RefusesRuleThatCanNeverMatch(t *testing.T) {
	below := mustRead(t, `extends: default
tools: {refund: {does: pays}, "mcp__shop__*": {does: reads}, Web Search: {does: reads}}`).Policy
	when := func(text string) string { return "deny: {does: pays}, when: '" + text + "'" }
	sum := func(name string) string { return "deny: {tool: a}, above: {sum: " + name + ", limit: 1, per: day}" }

	for rule, want := range map[string]string{
		`deny: {tool: “refund”}`:                "typographic character U+201C",
		`deny: {tool: ‘refund’}`:                "typographic",
		`deny: {tool: send–mail}`:               "typographic",
		`deny: {tool: "get_＊"}`:                 "typographic",
		`deny: {tool: get_proﬁle}`:              "typographic",
		"deny: {tool: refund\u00a0}":            "invisible character U+00A0",
		"deny: {tool: re\u200bfund}":            "invisible",
		"deny: {unless_tool: \"refund\\t\"}":    "invisible",
		"deny: {tool: r\u0435fund}":             "lookalikes",
		`deny: {tool: "refund|credit"}`:         "separator",
		`deny: {tool: refund;credit}`:           "separator",
		`deny: {tool: [refund credit]}`:         "has a space",
		`deny: {tool: refund or credit}`:        "has a space",
		"deny: {tool: '`refund`'}":              "quotes",
		`deny: {tool: "Bash(rm)"}`:              "regular expression",
		`deny: {tool: "mcp__shop__.*"}`:         "regular expression",
		`deny: {tool: mcp__my_shop}`:            "only a server",
		`deny: {tool: "!refund"}`:               "use unless_tool",
		`deny: {unless_tool: Refund}`:           "case-sensitive",
		`deny: {unless_tool: MCP__shop__get}`:   "case-sensitive",
		`deny: {who: "agent:“bot”"}`:            "typographic",
		`deny: {who: ["agent:a agent:b"]}`:      "second name",
		`deny: {unless_who: "owner:a|b"}`:       "separator",
		`deny: {who: "team:“a”"}`:               "team name",
		`ask: {tool: a}, by: "team:a|b"`:        "one team",
		sum("“amount”"):                         "typographic",
		sum("args.amount"):                      "plain name",
		sum("amount + fee"):                     "separator",
		when(`tool == "Refund"`):                "case-sensitive",
		when(`"Refund" != tool`):                "case-sensitive",
		when(`tool in ["a", "REFUND"]`):         "case-sensitive",
		when(`{"Refund": 1}[tool] > 0`):         "case-sensitive",
		when(`["Refund"].exists(t, t == tool)`): "case-sensitive",
		when(`tool == "Model"`):                 "case-sensitive",
		when(`tool == "refund "`):               "space",
		when(`tool in ["refund, credit"]`):      "separator",
		when(`tool == "get_*"`):                 "no wildcards",
		when(`tool.startsWith("get_*")`):        "no wildcards",
		when(`tool.matches("“a”")`):             "typographic",
		when(`tool.lowerAscii() == "Bash"`):     "never returns",
		when(`args["“amount”"] > 1`):            "typographic",
		when(`"a|b" in args`):                   "separator",
		when(`"curl|wget" in programs`):         "separator",

		when(`earlier.exists(c, c.tool == "Refund")`):                        "case-sensitive",
		when(`earlier.filter(c, c.done).exists(d, d["tool"] in ["Refund"])`): "case-sensitive",
		when(`"Refund" in earlier.map(c, c.tool)`):                           "case-sensitive",
		when(`earlier[0].tool == "a|b"`):                                     "separator",
		when(`programs.exists(p, p in ["/bin/rm"])`):                         "no directories",
		`deny: {tool: credit}, when: tool == "Credit"`:                       "case-sensitive",

		`deny: {tool: [Refund, a.b, "shop.*", a/b, "a:b", a-b, "*", "mcp__a__*", "mcp__a*", mcp__a__b]}`: "",
		`deny: {tool: [rückerstattung, 退款, возврат_get, Web Search, "web s*", c++]}`:                     "",
		`deny: {unless_tool: [refund, Refund, Bash, mcp__shop__Get]}`:                                    "",
		`deny: {who: ["agent:Support Bot", "agent:ws.*", "owner:ann@a.example", "owner:O'Neil"]}`:        "",
		`deny: {tool: Refund}, when: tool == "refund"`:                                                   "",

		sum("größe"):                         "",
		sum(`"items[0].$price"`):             "",
		when(`tool in ["refund", "Refund"]`): "",
		when(`tool.lowerAscii() == "bash" || tool.matches("^(a|b).*$")`):      "",
		when(`args.tool == "Refund" || args.all.exists(c, c.tool == "a, b")`): "",
		when(`args.names.exists(tool, tool == "a, b")`):                       "",
		when(`args["First Name"] == "“Ada”" || "a, b" in args.tags`):          "",
		when(`earlier.map(c, c.args).exists(a, a.tool == "a|b")`):             "",
	} {
		_, err := Read([]byte("rules: [{name: a, "+rule+"}]"), effect.RegionLayer, below)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", rule, err, want)
		}
	}
}

func TestRead_RefusesNameOutsideRules(t *testing.T) {
	const readsName = `rules: [{name: a, deny: {tool: a}, when: 'earlier.all(c, c.args["Full Name"] == "")'}]`
	for text, want := range map[string]string{
		`tools: {"a|b": {does: pays}}`:          `line 2, column 16: tools.a|b: tool "a|b" can never match`,
		`tools: {a: {keep: [“id”]}}`:            "typographic",
		`tools: {a: {keep: [order customer]}}`:  "as a list",
		`tools: {a: {arguments: {"q|r": sql}}}`: "separator",
		`disclose: [{tool: “a”}]`:               "line 2, column 11: disclose: ",
		`labels: {l: [“db-prod*”]}`:             "line 2, column 13: labels.l: ",
		`labels: {l: [“db/migrations/”]}`:       "typographic quotes",
		`labels: {l: [db–prod]}`:                "typographic",
		"labels: {l: [db/\u00ada]}":             "invisible",
		`labels: {l: ["a.example|b.example"]}`:  "separator",
		`labels: {l: ["*.{sql,db}"]}`:           "braces",

		`labels: {l: ["~/Ada’s notes", "OneDrive – Acme", "Smith, J/", "[ab]?.sql", "!a/b", Verträge]}`: "",
		"tools: {a: {keep: [Full Name]}}\n" + readsName:                                                 "",
	} {
		_, err := Read([]byte("version: 1\n"+text), effect.FederationLayer, nil)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
		if _, err := constitution.Parse([]byte("version: 1\n" + text)); err != nil {
			t.Errorf("%s: an adopted constitution must still load, got %v", text, err)
		}
	}
}

func TestRead_ChecksNamesInLocalLayers(t *testing.T) {
	for _, layer := range []effect.Layer{effect.PersonLayer, effect.ProjectLayer} {
		_, err := Read([]byte("rules: [{name: a, deny: {tool: “a”}}]"), layer, settings.DefaultPolicy())
		if !strings.Contains(fmt.Sprint(err), "can never match") {
			t.Errorf("%s: got %v, want an error about the quotes", layer, err)
		}
	}
}

func TestRead_AcceptsDefaultConstitutionWithoutWarning(t *testing.T) {
	text, err := os.ReadFile("../../../governance/constitution/default.yaml")
	if err != nil {
		t.Fatal(err)
	}
	file, err := Read(text, effect.FederationLayer, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(file.Warnings) > 0 {
		t.Errorf("got the warnings %v, want none", file.Warnings)
	}
}

func TestCheckChange_RefusesOnlyNewName(t *testing.T) {
	parse := func(rules string) *constitution.Constitution {
		parsed, err := constitution.Parse([]byte("version: 1\nrules: [" + rules + "]"))
		if err != nil {
			t.Fatal(err)
		}
		return parsed
	}

	const flawed = "{name: a, deny: {tool: “a”}}"
	if err := CheckChange(parse(""), parse(flawed)); !strings.Contains(fmt.Sprint(err), "rules[0].deny: tool") {
		t.Errorf("added a flawed name: got %v, want an error", err)
	}
	if err := CheckChange(parse(flawed), parse("{name: b, deny: {tool: b}}, "+flawed)); err != nil {
		t.Errorf("kept an adopted name: got %v, want no error", err)
	}
}
