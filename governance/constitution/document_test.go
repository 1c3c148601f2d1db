package constitution_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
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

func TestDefault(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	want := constitution.Thresholds{
		IhsanMin: 0.95, SNRMin: 0.85, FateMin: 0.95, TimestampWindowMillis: 120_000, NonceWindowMillis: 300_000,
	}
	if c.Thresholds != want {
		t.Errorf("thresholds %+v", c.Thresholds)
	}
	if c.Limits != (constitution.Limits{
		RefusalsPerMinute: 60, StateMismatchesPerMinute: 6_000,
		ProofsPerMinute: 60_000, ProofsPerDay: 500_000, BytesPerMinute: 128 << 20, BytesPerDay: 1 << 30,
		HistoryDays: 30, MemoriesPerOwner: 100_000,
	}) {
		t.Errorf("limits %+v", c.Limits)
	}

	if c.Breaker != (reputation.Breaker{OpenBelow: 0.5, CloseAt: 0.6}) || c.Budget.TierMax != budget.Mega {
		t.Errorf("breaker %+v, budget %+v", c.Breaker, c.Budget)
	}
	if p := c.PCI(); p.PolicyHash != c.PolicyHash() || p.IhsanMin != 0.95 || p.TimestampWindow.Milliseconds() != 120_000 {
		t.Errorf("gates %+v", p)
	}

	hash, err := constitution.Hash(constitution.DefaultText())
	if err != nil || hash != c.PolicyHash() || !regexp.MustCompile(`^[0-9a-f]{64}$`).MatchString(hash) {
		t.Errorf("hash %q, %v; the document's is %q", hash, err, c.PolicyHash())
	}
	if problems := constitution.Lint(constitution.DefaultText()); len(problems) != 0 {
		t.Errorf("Lint of the default text = %v, want no problems", problems)
	}
}

// Neither omitted defaults nor the notation change the hash.
func TestHashIsOfTheMeaning(t *testing.T) {
	texts := []string{
		"version: 4\nrules: [{name: a, deny: {does: delete, where: [home, system]}, message: No x.}]\n",
		"# a comment\nrules:\n  - message: |\n      No x.\n    deny:\n      where: [system, home]\n      does: [delete]\n    name: \"a\"   # another\n\nversion: 4\nlabels: {}\n",
		`{"version": 4, "rules": [{"name": "a", "deny": {"does": "delete", "where": ["home", "system"]}, "message": "No x."}], "thresholds": {"ihsan_min": 0.950, "snr_min": 8.5e-1}}`,
		"version: 4\nlimits: {refusals_per_minute: 60, open_registration: false}\nbudget: {tier_max: mega}\ndisclose: [{what: money}, {who: unattended, unless_tool: model}]\nrules:\n- {name: a, deny: {does: delete, where: [home, system]}, message: No x.}\n",
	}

	first := ""
	for i, text := range texts {
		hash, err := constitution.Hash([]byte(text))
		if err != nil {
			t.Fatalf("Hash of text %d: %v", i, err)
		}
		if first == "" {
			first = hash
		}
		if hash != first {
			t.Errorf("document %d has another hash than the first", i)
		}
	}

	for from, to := range map[string]string{
		"deny: ":       "ask: ",
		"does: delete": "does: read",
		"system]":      "system], lost: true",
		"No x":         "No y",
		"rules:":       "labels: {a: b}\nrules:",
	} {
		hash, err := constitution.Hash([]byte(strings.Replace(texts[0], from, to, 1)))
		if err != nil || hash == first {
			t.Errorf("%s instead of %s: the same hash, or %v", to, from, err)
		}
	}

	c, err := constitution.Parse([]byte(texts[0]))
	if err != nil {
		t.Fatal(err)
	}

	const canonical = `{"breaker":{"close_at":0.6,"open_below":0.5},"budget":{"tier_max":"mega"},` +
		`"disclose":[{"what":["money"]},{"unless_tool":["model"],"who":["unattended"]}],` +
		`"labels":{},"limits":{"bytes_per_day":1073741824,"bytes_per_minute":134217728,"history_days":30,"memories_per_owner":100000,"open_registration":false,"proofs_per_day":500000,"proofs_per_minute":60000,"refusals_per_minute":60,"state_mismatches_per_minute":6000},` +
		`"rules":[{"deny":{"does":["delete"],"where":["home","system"]},"message":"No x.","name":"a"}],` +
		`"thresholds":{"fate_min":0.95,"ihsan_min":0.95,"nonce_window_ms":300000,"snr_min":0.85,"timestamp_window_ms":120000},"version":4}`

	if got := string(c.Canonical()); got != canonical {
		t.Errorf("canonical form\n%s\nwant\n%s", got, canonical)
	}
}

// A document that extends the default one adds to its labels and rules, and only a rule with the same name replaces
// one.
func TestExtends(t *testing.T) {
	const head = "version: 4\nextends: default\n"
	base := defaultConstitution(t)
	if hash, err := constitution.Hash([]byte(head)); err != nil || hash != base.PolicyHash() {
		t.Errorf("without labels and rules of its own, a document has the hash %s (%v), want the default one, %s",
			hash, err, base.PolicyHash())
	}

	c, err := constitution.Parse([]byte(head + `
labels: {production: [db-prod*, live], staging: stage}
rules:
  - {name: own, deny: {does: delete, label: production}, message: Own.}
  - {name: database, ask: {does: delete, what: data}, message: Ask first.}
`))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(c.Labels), "map[model-edge:[] model-local:[] model-pool:[] production:[db-prod* live prd prod production] staging:[stage]]"; got != want {
		t.Errorf("the labels are %s, want %s", got, want)
	}
	if len(c.Rules) != len(base.Rules)+1 || c.Rules[0].Name != "own" || c.Rules[1].Message != "Ask first." || c.Rules[2].Name != base.Rules[0].Name {
		t.Errorf("%d rules, which begin with %v; want the two own ones, and then the others of the default %d",
			len(c.Rules), c.Rules[:3], len(base.Rules))
	}
	if _, err := constitution.ParseCanonical(c.Canonical()); err != nil {
		t.Errorf("a node cannot read the canonical form: %v", err)
	}

	many := strings.Builder{}
	for i := range constitution.RulesMax - len(base.Rules) + 1 {
		fmt.Fprintf(&many, "  - {name: r%d, deny: {does: read}, message: m}\n", i)
	}

	if _, err := constitution.Parse([]byte(head + "rules:\n" + many.String())); err == nil || !strings.Contains(err.Error(), "extends: exceeds a limit") {
		t.Errorf("with one rule too many in all, the error is %v", err)
	}
	if _, err := constitution.ParseCanonical([]byte(`{"extends":"default","version":4}`)); err == nil {
		t.Error("replicated state may extend the default of this program")
	}
}

// Each file in testdata/problems has documents and the problems that Lint must report.
func TestProblems(t *testing.T) {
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

func TestBounds(t *testing.T) {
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
		{"largest document", "#" + x(constitution.DocumentBytesMax-len("version: 4\n#\n")) + "\n", true},
		{"larger document", "#" + x(constitution.DocumentBytesMax-len("version: 4\n#\n")+1) + "\n", false},
	} {
		_, err := constitution.Parse([]byte("version: 4\n" + c.text))
		if (err == nil) != c.ok {
			t.Errorf("%s: error %v", c.name, err)
		}
		var problems constitution.Problems
		if err != nil && (!errors.As(err, &problems) || problems[0].Line == 0) {
			t.Errorf("%s: the error names no line: %v", c.name, err)
		}
	}
}

func TestParseCanonical(t *testing.T) {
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
		"unknown field": strings.Replace(string(text), `"version":4`, `"version":4,"x":1`, 1),
		"version":       strings.Replace(string(text), `"version":4`, `"version":2`, 1),
		"bad rule":      strings.Replace(string(text), `"does":["delete"]`, `"does":["paint"]`, 1),
		"duplicate":     strings.Replace(string(text), `"version":4`, `"version":4,"version":4`, 1),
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

func TestCanonicalRoundTrip(t *testing.T) {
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
			Disclose: []effect.Match{{Tool: []string{"refund"}, Label: some(rt, []string{"a", "b"})}},
			Labels:   map[string][]string{"b": {text.Draw(rt, "pattern")}, "a": {"*"}},
			Rules: []effect.Rule{{
				Name:     "r",
				Decision: rapid.SampledFrom([]effect.Verdict{effect.Ask, effect.Deny}).Draw(rt, "decision"),
				Message:  text.Draw(rt, "message"),
				When:     effect.NewCondition("r", text.Draw(rt, "condition")),
				Above:    effect.Limit{Sum: "amount", Most: rapid.Int64Range(0, effect.AmountMax).Draw(rt, "most"), Per: effect.Day},
				Trial:    rapid.Bool().Draw(rt, "trial"),
				Match: effect.Match{
					Does:       some(rt, effect.Verbs()),
					What:       some(rt, effect.Nouns()),
					Where:      some(rt, effect.Places()),
					Label:      some(rt, []string{"a", "b"}),
					Who:        some(rt, []string{"agent:a*", "team:b"}),
					UnlessWho:  some(rt, []string{"owner:c"}),
					Tool:       some(rt, []string{"*", "refund"}),
					UnlessTool: some(rt, []string{"get_*"}),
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

// some draws a sorted subset of the values, or nil.
func some[T ~string](rt *rapid.T, values []T) []T {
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
		"version: 4\n", "version: 4\nrules: [{name: a, deny: {does: read}, message: m}]", "a: &x [*x]", "<<: {}",
		"!!binary x", "[[[[", "version: 4\nlabels: {t: ['*a*', b]}",
		"version: 4\r\n", "\xff", "? {a: b}\n: c", "version: 4\n---\nversion: 4", "%YAML 1.1\n---\n",
		"version: 4\nrules:\n- ask: {what: []}\n", "\t",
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
	c, err := constitution.Parse([]byte("version: 4\nrules: [{name: a, deny: {does: read}, message: m}]"))
	if err != nil {
		f.Fatal(err)
	}

	f.Add(c.Canonical())
	f.Add([]byte(`{"version":4}`))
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

func TestATrialReplacesNoRule(t *testing.T) {
	const text = "version: 4\nextends: default\nrules: [{name: %s, ask: {what: money}, trial: true}]"
	for name, want := range map[string]string{"payment": "would disable", "payment-next": "<nil>"} {
		if _, err := constitution.Parse(fmt.Appendf(nil, text, name)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("a trial with the name %s gives %v, want %s", name, err, want)
		}
	}
}
