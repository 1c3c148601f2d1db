package constitution_test

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

func defaultConstitution(t testing.TB) *constitution.Constitution {
	t.Helper()
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestCaseKeepsTypesOfArguments(t *testing.T) {
	cases, err := constitution.ParseCases("a.yaml",
		[]byte(`- {expect: deny, tool: t, args: {a: 20, b: '20', c: [true, ~, é], d: {e: 0.5}}, at: '16:30'}`))
	if err != nil {
		t.Fatal(err)
	}

	const want = `{"a":20,"b":"20","c":[true,null,"\u00e9"],"d":{"e":0.5}}`
	if got := cases[0]; got.Args.Canonical() != want || got.At.Hour() != 16 {
		t.Errorf("read the arguments %s at %v, want %s at 16:30", got.Args.Canonical(), got.At, want)
	}
}

func TestNegationIsNeverDropped(t *testing.T) {
	for when, refused := range map[string]bool{
		"! has(args.a)":         true,
		"!has(args.a)":          true,
		"\r\n    ! has(args.a)": true,
		"'! has(args.a)'":       false,
		">\n    !has(args.a)":   false,
	} {
		_, err := constitution.Parse([]byte("version: 4\nrules:\n- name: a\n  deny: {tool: t}\n  when: " + when))
		if (err != nil) != refused || (refused && !strings.Contains(err.Error(), "quote the value")) {
			t.Errorf("parsed when: %s, got error %v, want a refusal: %v", when, err, refused)
		}
	}
}

// Every default rule must decide about some effect. Otherwise, stricter or earlier rules hide it.
func TestDefaultRulesAreReachable(t *testing.T) {
	c := defaultConstitution(t)
	decides := make([]bool, len(c.Rules))
	effects := 0
	for _, does := range effect.Verbs() {
		for _, what := range effect.Nouns() {
			for _, where := range effect.Places() {
				for flags := range 8 {
					e := effect.Effect{Does: does, What: what, Where: where, Whole: flags&1 != 0, Lost: flags&2 != 0}
					if flags&4 != 0 {
						e.Origin = effect.Outside
					}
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
		"a missing field": {"- {name: n, expect: deny}", "line 1, column 3: [0]: must have exactly one of"},
		"two calls":       {head + "  tool: t\n", "exactly one of"},
		"lone arguments":  {head + "  args: {}\n", "only valid for a case with a tool"},
		"no time":         {head + "  at: noon\n", "invalid time"},
		"no team":         {head + "  teams: ['team:a']\n", "team name"},
		"another decision": {
			strings.Replace(head, "deny", "pass", 1), `invalid decision "pass": must be allow, ask or deny`,
		},
		"a rule that allows": {strings.Replace(head, "deny", "allow\n  rule: r", 1), "rules never allow a call"},
		"an unknown verb": {
			strings.Replace(head, "does: read", "does: paint", 1), `[0].effects[0]: does is "paint"`,
		},
		"an unknown origin": {strings.Replace(head, "home}", "home, origin: web}", 1), `origin is "web"`},
		"an unknown field":  {head + "  data: {}\n", "unknown field"},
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
	f.Add([]byte("- {expect: ask, tool: t, args: {a: [1e999, x]}, context: {u: ! x}, at: '16:30'}"))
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
