package constitution_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
)

// Each file in testdata/problems has documents and the problems that Lint must report.
func TestParse_ReportsProblems(t *testing.T) {
	files, err := filepath.Glob("testdata/problems/*.txtar")
	if err != nil || len(files) == 0 {
		t.Fatalf("no files, %v", err)
	}

	n := 0
	for _, file := range files {
		archive, err := txtar.ParseFile(file)
		if err != nil {
			t.Fatal(err)
		}

		for i := 0; i+1 < len(archive.Files); i += 2 {
			document, want := archive.Files[i], archive.Files[i+1]
			n++
			var got strings.Builder
			for _, p := range constitution.Lint(document.Data) {
				got.WriteString(p.String() + "\n")
			}

			if got.String() == string(want.Data) {
				continue
			}

			t.Errorf("%s, %s: problems\n%swant\n%s", file, document.Name, got.String(), want.Data)
			if os.Getenv("UPDATE_GOLDEN") != "" {
				archive.Files[i+1].Data = []byte(got.String())
				if err := os.WriteFile(file, txtar.Format(archive), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
	}

	if n < 35 {
		t.Errorf("only %d documents", n)
	}
}

func TestParse_EnforcesLimits(t *testing.T) {
	rule := func(name, message string) string {
		return "- {name: " + name + ", deny: {does: read}, message: " + message + "}\n"
	}
	rules := func(n int) string {
		var b strings.Builder
		for i := range n {
			b.WriteString(rule(fmt.Sprintf("r%d", i), "m"))
		}
		return "rules:\n" + b.String()
	}

	labels := func(n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, "  l%d: p\n", i)
		}
		return "labels:\n" + b.String()
	}

	patterns := func(n, size int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, "%0*d,", size, i+1)
		}
		return "labels: {l: [" + b.String() + "]}\n"
	}

	x := func(n int) string { return strings.Repeat("x", n) }
	for _, c := range []struct {
		name string
		text string
		ok   bool
	}{
		{"most rules", rules(constitution.RulesMax), true},
		{"more rules", rules(constitution.RulesMax + 1), false},
		{"most labels", labels(constitution.LabelsMax), true},
		{"more labels", labels(constitution.LabelsMax + 1), false},
		{"most patterns", patterns(constitution.PatternsMax, 3), true},
		{"more patterns", patterns(constitution.PatternsMax+1, 3), false},
		{"longest pattern", patterns(1, constitution.PatternBytesMax), true},
		{"longer pattern", patterns(1, constitution.PatternBytesMax+1), false},
		{"longest name", "rules:\n" + rule(x(constitution.NameBytesMax), "m"), true},
		{"longer name", "rules:\n" + rule(x(constitution.NameBytesMax+1), "m"), false},
		{"longest message", "rules:\n" + rule("r", x(constitution.MessageBytesMax)), true},
		{"longer message", "rules:\n" + rule("r", x(constitution.MessageBytesMax+1)), false},
		{"largest document", "#" + x(constitution.DocumentBytesMax-len("version: 1\n#\n")) + "\n", true},
		{"larger document", "#" + x(constitution.DocumentBytesMax-len("version: 1\n#\n")+1) + "\n", false},
	} {
		_, err := constitution.Parse([]byte("version: 1\n" + c.text))
		if (err == nil) != c.ok {
			t.Errorf("%s: error %v", c.name, err)
		}
		var problems constitution.Problems
		if err != nil && (!errors.As(err, &problems) || problems[0].Line == 0) {
			t.Errorf("%s: the error names no line: %v", c.name, err)
		}
	}
}

func TestParse_RejectsUnquotedNegation(t *testing.T) {
	for when, wantErr := range map[string]bool{
		"! has(args.a)":         true,
		"!has(args.a)":          true,
		"\r\n    ! has(args.a)": true,
		"'! has(args.a)'":       false,
		">\n    !has(args.a)":   false,
	} {
		_, err := constitution.Parse([]byte("version: 1\nrules:\n- name: a\n  deny: {tool: t}\n  when: " + when))
		if (err != nil) != wantErr || (wantErr && !strings.Contains(err.Error(), "quote the value")) {
			t.Errorf("parsed when: %s, got error %v, want a refusal: %v", when, err, wantErr)
		}
	}
}

func TestParseCanonical_RejectsNonCanonicalInput(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	text := c.Canonical()
	again, err := constitution.ParseCanonical(text)
	if err != nil || !bytes.Equal(again.Canonical(), text) || again.PolicyHash() != c.PolicyHash() {
		t.Fatalf("read back: %v", err)
	}

	for name, other := range map[string]string{
		"missing field": strings.Replace(string(text), `"open_registration":false,`, "", 1),
		"other number":  strings.Replace(string(text), `"ihsan_min":0.95,`, `"ihsan_min":0.950,`, 1),
		"not sorted":    strings.Replace(string(text), `"where":["home","project",`, `"where":["project","home",`, 1),
		"no list":       strings.Replace(string(text), `"does":["delete"]`, `"does":"delete"`, 1),
		"unknown field": strings.Replace(string(text), `"version":1`, `"version":1,"x":1`, 1),
		"version":       strings.Replace(string(text), `"version":1`, `"version":3`, 1),
		"bad rule":      strings.Replace(string(text), `"does":["delete"]`, `"does":["paint"]`, 1),
		"duplicate":     strings.Replace(string(text), `"version":1`, `"version":1,"version":1`, 1),
		"no object":     `[]`,
		"no JSON":       `{`,
	} {
		if other == string(text) {
			t.Fatalf("%s: nothing was changed", name)
		}
		if _, err := constitution.ParseCanonical([]byte(other)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestParseCanonical_RoundTrips(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		score := rapid.Float64Range(0, 1)
		window := rapid.Int64Range(1_000, 3_600_000).Draw(rt, "window")
		quota := rapid.Int64Range(1, 1_000_000_000)
		text := rapid.StringMatching(`[^\s\pZ\pC\x{fffd}]{1,20}`)
		c := constitution.Constitution{
			Thresholds: constitution.Thresholds{
				IhsanMin:              score.Draw(rt, "ihsan"),
				SNRMin:                score.Draw(rt, "snr"),
				FateMin:               rapid.Float64Range(0.001, 1).Draw(rt, "fate"),
				TimestampWindowMillis: window,
				NonceWindowMillis:     2*window + 1,
			},
			Limits: constitution.Limits{
				RefusalsPerMinute:        rapid.Int64Range(1, 1_000_000).Draw(rt, "refusals"),
				StateMismatchesPerMinute: rapid.Int64Range(1, 1_000_000).Draw(rt, "mismatches"),
				OpenRegistration:         rapid.Bool().Draw(rt, "open"),
				ProofsPerMinute:          quota.Draw(rt, "proofs a minute"),
				ProofsPerDay:             quota.Draw(rt, "proofs a day"),
				BytesPerMinute:           quota.Draw(rt, "bytes a minute"),
				BytesPerDay:              1 << 50,
				HistoryDays:              rapid.Int64Range(2, 3650).Draw(rt, "history"),
				MemoriesPerOwner:         quota.Draw(rt, "memories"),
			},
			Breaker: reputation.Breaker{
				OpenBelow: rapid.Float64Range(0, 0.5).Draw(rt, "open below"),
				CloseAt:   rapid.Float64Range(0.6, 0.8).Draw(rt, "close at"),
			},
			Budget:   constitution.Budget{TierMax: budget.Tier(rapid.Uint8Max(uint8(budget.Mega)).Draw(rt, "tier"))},
			Disclose: []effect.Match{{Tool: []string{"refund"}, Label: drawSubset(rt, []string{"a", "b"})}},
			Labels:   map[string][]string{"b": {text.Draw(rt, "pattern")}, "a": {"*"}},
			Rules: []effect.Rule{{
				Name:     "r",
				Decision: rapid.SampledFrom([]effect.Verdict{effect.Ask, effect.Deny}).Draw(rt, "decision"),
				Message:  text.Draw(rt, "message"),
				When:     effect.NewCondition("r", text.Draw(rt, "condition")),
				Above:    effect.Limit{Sum: "amount", Most: rapid.Int64Range(0, effect.AmountMax).Draw(rt, "most"), Per: effect.Day},
				Audit:    rapid.Bool().Draw(rt, "audit"),
				Match: effect.Match{
					Does:       drawSubset(rt, effect.Verbs()),
					What:       drawSubset(rt, effect.Nouns()),
					Where:      drawSubset(rt, effect.Places()),
					Label:      drawSubset(rt, []string{"a", "b"}),
					Who:        drawSubset(rt, []string{"agent:a*", "team:b"}),
					UnlessWho:  drawSubset(rt, []string{"owner:c"}),
					Tool:       drawSubset(rt, []string{"*", "refund"}),
					UnlessTool: drawSubset(rt, []string{"get_*"}),
					Whole:      true,
					Lost:       rapid.Bool().Draw(rt, "lost"),
				},
			}},
		}

		again, err := constitution.ParseCanonical(c.Canonical())
		if err != nil {
			rt.Fatalf("%s: %v", c.Canonical(), err)
		}
		if !bytes.Equal(again.Canonical(), c.Canonical()) || again.Thresholds != c.Thresholds || again.Limits != c.Limits || again.Breaker != c.Breaker || again.Budget != c.Budget || !reflect.DeepEqual(again.Disclose, c.Disclose) || !reflect.DeepEqual(again.Labels, c.Labels) || !reflect.DeepEqual(again.Rules, c.Rules) {
			rt.Fatalf("%s became %s", c.Canonical(), again.Canonical())
		}

		// Canonical JSON is also valid YAML.
		other, err := constitution.Parse(c.Canonical())
		if err != nil || other.PolicyHash() != c.PolicyHash() {
			rt.Fatalf("%s as YAML: %v", c.Canonical(), err)
		}
	})
}

// drawSubset draws a sorted subset of the values, or nil.
func drawSubset[T ~string](rt *rapid.T, values []T) []T {
	var drawn []T
	for _, v := range values {
		if rapid.Bool().Draw(rt, string(v)) {
			drawn = append(drawn, v)
		}
	}
	slices.Sort(drawn)
	return drawn
}

func FuzzParse(f *testing.F) {
	f.Add(constitution.DefaultText()[:1500])
	for _, s := range []string{
		"version: 1\n", "version: 1\nrules: [{name: a, deny: {does: read}, message: m}]", "a: &x [*x]", "<<: {}",
		"!!binary x", "[[[[", "version: 1\nlabels: {t: ['*a*', b]}",
		"version: 1\r\n", "\xff", "? {a: b}\n: c", "version: 1\n---\nversion: 1", "%YAML 1.1\n---\n",
		"version: 1\nrules:\n- ask: {what: []}\n", "\t",
	} {
		f.Add([]byte(s))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		if len(text) > 8<<10 {
			return
		}

		problems := constitution.Lint(text)
		c, err := constitution.Parse(text)
		if (err == nil) != (len(problems) == 0) {
			t.Fatalf("error %v, problems %v", err, problems)
		}

		lines := bytes.Count(text, []byte("\n")) + bytes.Count(text, []byte("\r")) + 2
		for _, p := range problems {
			if p.Message == "" || p.Line < 0 || p.Line > lines+1 {
				t.Errorf("problem %+v in %d lines", p, lines)
			}
		}

		if err != nil {
			return
		}

		again, err := constitution.ParseCanonical(c.Canonical())
		if err != nil || !bytes.Equal(again.Canonical(), c.Canonical()) {
			t.Fatalf("%q does not read back: %v", c.Canonical(), err)
		}
	})
}

func FuzzParseCanonical(f *testing.F) {
	c, err := constitution.Parse([]byte("version: 1\nrules: [{name: a, deny: {does: read}, message: m}]"))
	if err != nil {
		f.Fatal(err)
	}

	f.Add(c.Canonical())
	f.Add([]byte(`{"version":1}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := constitution.ParseCanonical(text)
		if err != nil {
			return
		}
		v, err := pci.Parse(text, pci.Limits{BytesMax: constitution.DocumentBytesMax})
		if err != nil || !bytes.Equal(v.AppendCanonical(nil), c.Canonical()) {
			t.Errorf("%q was read as %q", text, c.Canonical())
		}
	})
}

// repeatNumbered joins count copies of format, each with its number.
func repeatNumbered(format string, count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func TestParse_ExplainsInvalidRulesAndTools(t *testing.T) {
	const ask, deny = "rules:\n- {name: a, ask: {tool: t}, ", "rules:\n- {name: a, deny: {tool: t}, "
	rules := func(fields string, count int) string {
		return "rules:\n" + repeatNumbered("- {name: r%d, deny: {tool: t}, "+fields+"}\n", count)
	}

	for _, test := range []struct{ text, want string }{
		{"labels: {guessed: [a]}", "is reserved for effects"},
		{ask + "above: {limit: 1, per: week}}", "must be minute, hour, day or month"},
		{ask + "above: {limit: 1.5, per: day}}", "counts calls, so it must be an integer"},
		{ask + "by: finance}", "must be owner, or one team"},
		{ask + "within: 31d}", "must be a duration such as"},
		{deny + "by: owner}", "is only valid for ask rules"},
		{"rules:\n- {name: a, deny: {who: alice}}", `"alice" does not`},
		{"rules:\n- {name: a, deny: {tool: 'a,b'}}", "contains a comma"},
		{rules("above: {limit: 1, per: day}", constitution.LimitsMax+1), "33 rules have a limit"},
		{rules("audit: true", constitution.AuditRulesMax+1), "33 rules are in audit mode"},
		{"tools:\n" + repeatNumbered("  t%d: {}\n", constitution.ToolsMax+1), "use a pattern such as"},
		{"tools: {'a*b': {does: read}}", "only allowed at the end"},
		{"tools: {'a\"b': {does: read}}", "without quotes or backslashes"},
		{"tools: {a: read}", "tools.a"},
		{"tools: {a: {does: juggle}}", "juggle"},
	} {
		_, err := constitution.Parse([]byte("version: 1\n" + test.text))
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%.80s: got %v, want %q", test.text, err, test.want)
		}
	}
}
