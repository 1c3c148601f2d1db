package constitution_test

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
)

func defaultConstitution(t testing.TB) *constitution.Constitution {
	t.Helper()
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestCases(t *testing.T) {
	cases, err := constitution.ReadCases(os.DirFS("testdata/cases"))
	if err != nil {
		t.Fatal(err)
	}

	c := defaultConstitution(t)
	results := c.Run(cases)
	if report, ok := constitution.Report(results); !ok {
		t.Errorf("the default rules fail some cases, want none:\n%s", report)
	}

	named := map[string]bool{}
	for _, r := range results {
		if r.Case.Rule != "" {
			named[r.Case.Rule] = true
		}
	}

	if unused := c.Unused(results); len(named) == 0 || len(unused) != len(c.Rules)-len(named) {
		t.Errorf("%d of %d rules decided no case, want all but the %d that the cases name: %v",
			len(unused), len(c.Rules), len(named), unused)
	}

	results[0].Case.Expect, cases[2].Rule = effect.Deny, "another-rule"
	report, ok := constitution.Report(c.Run(cases[2:3]))
	if want := "cases.yaml:10: rm -rf ~: deny by rule home-or-system, want deny by rule another-rule\n0 of 1 cases are decided as expected"; ok || report != want {
		t.Errorf("report %q, want %q", report, want)
	}
}

// Every default rule must decide about some effect. Otherwise, stricter or earlier rules hide it.
func TestDefaultRulesAreReachable(t *testing.T) {
	c := defaultConstitution(t)
	decides := make([]bool, len(c.Rules))
	effects := 0
	for _, does := range effect.Verbs() {
		for _, what := range effect.Things() {
			for _, where := range effect.Places() {
				for flags := range 4 {
					e := effect.Effect{Does: does, What: what, Where: where, Whole: flags&1 != 0, Lost: flags&2 != 0}
					for _, label := range append([]string{""}, labelsOf(c)...) {
						e.Labels = effect.Labels(label)
						effects++
						if v := effect.Decide(c.Rules, effect.Call{Effects: []effect.Effect{e}}); v.Rule >= 0 {
							decides[v.Rule] = true
						}
					}
				}
			}
		}
	}

	if effects < 1000 {
		t.Fatalf("only %d effects were tried", effects)
	}

	for i, r := range c.Rules {
		if !decides[i] {
			t.Errorf("rule %s decides about no effect", r.Name)
		}
	}
}

func labelsOf(c *constitution.Constitution) []string {
	labels := make([]string, 0, len(c.Labels))
	for l := range c.Labels {
		labels = append(labels, l)
	}
	return labels
}

func TestReadCasesRefuses(t *testing.T) {
	const head = "- name: n\n  expect: deny\n  effects: [{does: read, what: files, where: home}]\n"
	for name, c := range map[string]struct{ text, want string }{
		"no case":         {"[]", "no cases found"},
		"no list":         {"name: n", "must be a sequence"},
		"a missing field": {"- {name: n, expect: deny}", "line 1, column 3: [0].effects: is missing"},
		"another decision": {
			strings.Replace(head, "deny", "pass", 1), `"pass" is not a decision: it must be allow, ask or deny`,
		},
		"a rule that allows": {strings.Replace(head, "deny", "allow\n  rule: r", 1), "no rule allows a call"},
		"an unknown verb": {
			strings.Replace(head, "does: read", "does: paint", 1), `[0].effects[0]: does is "paint"`,
		},
		"an unknown field": {head + "  data: {}\n", "is not known here"},
	} {
		_, err := constitution.ReadCases(fstest.MapFS{
			"a.yaml": {Data: []byte(c.text)},
			"b.txt":  {Data: []byte("not read")},
		})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error %v, want %q", name, err, c.want)
		}
	}
}

// For any file, ReadCases must return cases that name it, or an error.
func FuzzCases(f *testing.F) {
	f.Add([]byte("- name: x\n  expect: allow\n  effects: []\n"))
	f.Add([]byte("- name: x\n  expect: deny\n  rule: r\n  effects: [{does: read, what: files, where: home, whole: true}]\n"))
	f.Add([]byte("a: &x [*x]\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		cases, err := constitution.ReadCases(fstest.MapFS{"cases.yaml": {Data: text}})
		if (err == nil) != (len(cases) > 0) {
			t.Fatalf("%d cases, error %v", len(cases), err)
		}
		for _, c := range cases {
			if c.File != "cases.yaml" || c.Line < 1 {
				t.Fatalf("a case of %s:%d", c.File, c.Line)
			}
		}
	})
}
