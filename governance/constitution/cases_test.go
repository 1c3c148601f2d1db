package constitution_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/bizra/bizra/governance/constitution"
)

func TestCases_KeepArgumentTypes(t *testing.T) {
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

func TestCases_RejectInvalidFiles(t *testing.T) {
	const validCase = "- name: n\n  expect: deny\n  effects: [{does: read, what: files, where: home}]\n"
	for name, c := range map[string]struct{ text, want string }{
		"no case":         {"[]", "no cases found"},
		"no list":         {"name: n", "must be a sequence"},
		"a missing field": {"- {name: n, expect: deny}", "line 1, column 3: [0]: must have exactly one of"},
		"two calls":       {validCase + "  tool: t\n", "exactly one of"},
		"lone arguments":  {validCase + "  args: {}\n", "only valid for a case with a tool"},
		"no time":         {validCase + "  at: noon\n", "invalid time"},
		"no team":         {validCase + "  teams: ['team:a']\n", "team name"},
		"another decision": {
			strings.Replace(validCase, "deny", "pass", 1), `invalid decision "pass": must be allow, ask or deny`,
		},
		"a rule that allows": {strings.Replace(validCase, "deny", "allow\n  rule: r", 1), "rules never allow a call"},
		"an unknown verb": {
			strings.Replace(validCase, "does: read", "does: paint", 1), `[0].effects[0]: does is "paint"`,
		},
		"an unknown origin": {strings.Replace(validCase, "home}", "home, origin: web}", 1), `origin is "web"`},
		"an unknown field":  {validCase + "  data: {}\n", "unknown field"},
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

// A file that cannot be read must not count as one whose cases pass.
func TestReadCases_ReportsMissingFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("missing", filepath.Join(dir, "a.yaml")); err != nil {
		t.Fatal(err)
	}

	for _, root := range []string{dir, filepath.Join(dir, "missing")} {
		if _, err := constitution.ReadCases(os.DirFS(root)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got %v, want ErrNotExist", root, err)
		}
	}
}
