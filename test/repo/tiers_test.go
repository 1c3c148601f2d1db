package repo

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// tiers asks test/tools/test.sh for the tier of each test, by folder and name.
func tiers(t *testing.T, root string) map[string]map[string]string {
	t.Helper()
	list := exec.Command("bash", filepath.Join(root, "test", "tools", "test.sh"), "list")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("test/tools/test.sh list: %v", err)
	}

	found := map[string]map[string]string{}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		tier, folder, name := fields[0], path.Clean(fields[1]), fields[2]
		if found[folder] == nil {
			found[folder] = map[string]string{}
		}
		found[folder][name] = tier
	}

	return found
}

// function is what a function in a test file does.
type function struct {
	expressions map[token.Position]string // its calls and comparisons
	callees     []string
}

// parseTests returns the functions in the test files of a folder. Without types, a method is known by its name and
// number of parameters.
func parseTests(t *testing.T, root, folder string) map[string][]function {
	t.Helper()
	positions, functions := token.NewFileSet(), map[string][]function{}
	paths, _ := filepath.Glob(filepath.Join(root, folder, "*_test.go"))
	for _, p := range paths {
		if built, _ := build.Default.MatchFile(filepath.Split(p)); !built {
			continue
		}

		p = path.Join(folder, filepath.Base(p))
		file, err := parser.ParseFile(positions, p, read(t, root, p), parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}

		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				name := f.Name.Name
				if f.Recv != nil {
					name = fmt.Sprint(name, "/", f.Type.Params.NumFields())
				}
				functions[name] = append(functions[name], inspect(positions, f))
			}
		}
	}

	return functions
}

func inspect(positions *token.FileSet, declaration *ast.FuncDecl) function {
	f := function{expressions: map[token.Position]string{}}
	ast.Inspect(declaration, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			if n.Op == token.GTR {
				f.expressions[positions.Position(n.OpPos)] = types.ExprString(n)
			}
		case *ast.CallExpr:
			f.expressions[positions.Position(n.Lparen)] = types.ExprString(n)
			switch callee := n.Fun.(type) {
			case *ast.Ident:
				f.callees = append(f.callees, callee.Name)
			case *ast.SelectorExpr:
				if !callee.Sel.IsExported() { // an exported name says too little
					f.callees = append(f.callees, fmt.Sprint(callee.Sel.Name, "/", len(n.Args)))
				}
			}
		}
		return true
	})

	return f
}

// reach returns the calls and comparisons that a test may run.
func reach(functions map[string][]function, test string) map[token.Position]string {
	found, names := map[token.Position]string{}, []string{test, "TestMain"}
	for i := 0; i < len(names); i++ {
		for _, f := range functions[names[i]] {
			maps.Copy(found, f.expressions)
			for _, callee := range f.callees {
				if !slices.Contains(names, callee) {
					names = append(names, callee)
				}
			}
		}
	}

	return found
}

// missorted finds tests in real time that are in the wrong tier, or that a slow machine could fail.
func missorted(t *testing.T, root string) (findings []string) {
	virtual := regexp.MustCompile(`^(synctest\.Test|rapid\.SyncTest)\(`)
	// What starts a process, a host, a node or Raft. The folder stands first, for the calls within a package.
	starts := regexp.MustCompile(`^(\S+ (exec\.Command\w*|os\.Executable|testscript\.Run|proc\.Start|net\.Listen\w*|p2p\.NewHost|testhosts\.New|` +
		`nodetest\.Start|node\.Start|region\.New|raft\.NewRaft)|p2p NewHost|node Start|consensus/region New)\(`)
	harmless := regexp.MustCompile(`^exec\.Command\w*\((t\.Context\(\), )?("git"|"sh"|"bash"|"go", "list")`)
	polls := regexp.MustCompile(`^check\.(Eventually|Within)\(`)
	patient := regexp.MustCompile(`^[^(]*\(([\w.]+, )?(check\.)?[pP]atience,`)
	bounds := regexp.MustCompile(`^time\.Since\([\w.]+\) > `)
	report := func(format string, args ...any) { findings = append(findings, fmt.Sprintf(format, args...)) }

	for folder, tests := range tiers(t, root) {
		functions := parseTests(t, root, folder)
		for test, tier := range tests {
			reached := reach(functions, test)
			if slices.ContainsFunc(slices.Collect(maps.Values(reached)), virtual.MatchString) {
				continue
			}

			unmarked := tier == "unit"
			for at, text := range reached {
				switch {
				case unmarked && starts.MatchString(folder+" "+text) && !harmless.MatchString(text):
					report("%s: %s calls %s in real time: mark it with //test:e2e", folder, test, strings.Split(text, "(")[0])
					unmarked = false
				case polls.MatchString(text) && !patient.MatchString(text):
					report("%s:%d: a test in real time waits for check.Patience, and no shorter", at.Filename, at.Line)
				case bounds.MatchString(text):
					report("%s:%d: an upper bound on real time needs check.TooSlow", at.Filename, at.Line)
				}
			}
		}
	}
	slices.Sort(findings)
	return slices.Compact(findings)
}

// unselectable finds tests that test/tools/test.sh would not run in their tier. It selects by name, in all packages at
// once.
func unselectable(t *testing.T, root string) (findings []string) {
	all := tiers(t, root)
	for folder, tests := range all {
		for test, tier := range tests {
			if tier != "unit" && tier != "e2e" && tier != "all" {
				findings = append(findings, fmt.Sprintf("%s: %s is in the tier %s, which does not exist",
					folder, test, tier))
			}
			for other := range all {
				its, ok := all[other][test]
				apart := (folder == "test/e2e" || other == "test/e2e") && tier != "all" && its != "all" // that folder is run apart
				if ok && its != tier && folder < other && !apart {
					findings = append(findings, fmt.Sprintf("%s and %s have a %s in different tiers: rename one",
						folder, other, test))
				}
			}
		}
	}

	slices.Sort(findings)
	return findings
}

func TestTestsAreInTheirTiers(t *testing.T) {
	expectNone(t, missorted(t, repository))
	expectNone(t, unselectable(t, repository))
	root := plant(t, map[string]string{
		"go.mod":             "module example.test/house\n\ngo 1.26\n",
		"test/tools/test.sh": read(t, repository, "test/tools/test.sh"),
		"a/a_test.go": strings.Join([]string{
			"package a",
			"func start() { nodetest.Start() }",
			"//test:e2e",
			"func TestMarked() { start(); check.Eventually(t, check.Patience, what, ok) }",
			"func TestUnmarked() { start() }",
			"func TestVirtual() { synctest.Test(t, func() { start(); check.Within(time.Second, ok) }) }",
			"func TestHasty() { check.Within(time.Second, ok) }",
			"func TestTimed() { _ = time.Since(began) > time.Second }",
			"//test:never",
			"func TestLost() {}",
		}, "\n"),
		"b/b_test.go":        "//test:e2e\n\npackage b\n\nfunc TestFirst() {}\nfunc TestHasty() { exec.Command(program) }\n",
		"test/e2e/e_test.go": "package e2e\n\nfunc TestHasty() { proc.Start() }\n",
	})

	expect(t, missorted(t, root), "a_test.go:7: a test in real time waits", "a_test.go:8: an upper bound", "TestUnmarked calls nodetest.Start")
	expect(t, unselectable(t, root), "a and b have a TestHasty in different tiers", "TestLost is in the tier never")
}

// neverRun finds modules with tests, and build tags of test files, that no check of test/tools/check.sh passes to `go
// test`.
func neverRun(t *testing.T, root string) (findings []string) {
	checks := read(t, root, "test/tools/check.sh")
	modules := files(t, root, `(^|/)go\.mod$`)
	tagged := regexp.MustCompile(`(?m)^//go:build (\w+)$`)
	for _, p := range files(t, root, `_test\.go$`) {
		var needs []string
		if tag := tagged.FindStringSubmatch(read(t, root, p)); len(tag) == 2 && tag[1] != "linux" && tag[1] != "unix" {
			needs = append(needs, "-tags "+tag[1])
		}

		for _, module := range modules {
			if strings.HasPrefix(p, path.Dir(module)+"/") && !strings.Contains(p, "/testdata/") {
				needs = append(needs, "-C "+path.Dir(module))
			}
		}

		for _, flag := range needs {
			if !regexp.MustCompile(`"\$GO" test (.* )?` + flag + ` `).MatchString(checks) {
				findings = append(findings, fmt.Sprintf("%s is never run: test/tools/check.sh has no go test %s",
					p, flag))
			}
		}
	}

	return findings
}

func TestEveryTestHasATarget(t *testing.T) {
	expectNone(t, neverRun(t, repository))
	root := plant(t, map[string]string{
		"test/tools/check.sh": `"$GO" test -tags known ./...`,
		"a_test.go":           "//go:build known\n",
		"b_test.go":           "//go:build lost\n",
		"m/go.mod":            "",
		"m/m_test.go":         "",
	})
	expect(t, neverRun(t, root), "b_test.go is never run", "m/m_test.go is never run")
}
