package repo

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// function is what a function in a test file does.
type function struct {
	expressions map[token.Position]string // its calls and comparisons
	callees     []string
}

// parseTests returns the functions in the test files of a folder. Without types, a method is known by its name and
// number of parameters. Files that need a build tag count only if it is among tags.
func parseTests(t *testing.T, root, folder string, tags ...string) map[string][]function {
	t.Helper()
	positions, functions := token.NewFileSet(), map[string][]function{}
	constraints := build.Default
	constraints.BuildTags = tags

	paths, _ := filepath.Glob(filepath.Join(root, folder, "*_test.go"))
	for _, p := range paths {
		if built, _ := constraints.MatchFile(filepath.Split(p)); !built {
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

// reachableExpressions returns the calls and comparisons that a test may run.
func reachableExpressions(functions map[string][]function, test string) map[token.Position]string {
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

// findWrongTiers finds tests in real time that are in the wrong tier, or that a slow machine could fail.
func findWrongTiers(t *testing.T, root string) (findings []string) {
	virtual := regexp.MustCompile(`^(synctest\.Test|rapid\.SyncTest)\(`)
	tier := regexp.MustCompile(`^check\.(E2E|E2EEnabled|Nightly)\(`)
	// What starts a process, a host, a node or Raft. The folder stands first, for the calls within a package.
	starts := regexp.MustCompile(`^(\S+ (exec\.Command\w*|os\.Executable|testscript\.Run|proc\.Start|program\.(Build|Command)|net\.Listen\w*|p2p\.NewHost|testhosts\.New|` +
		`nodetest\.Start\w*|node\.Start|region\.New|raft\.NewRaft)|p2p NewHost|node Start|consensus/region New)\(`)
	harmless := regexp.MustCompile(`^(exec|program)\.Command\w*\((t, |t\.Context\(\), )?("git"|"sh"|"bash"|"go", "list")`)
	polls := regexp.MustCompile(`^check\.(Eventually|Within)\(`)
	patient := regexp.MustCompile(`^[^(]*\(([\w.]+, )?(check\.)?[pP]atience,`)
	bounds := regexp.MustCompile(`^time\.Since\([\w.]+\) > `)
	report := func(format string, args ...any) { findings = append(findings, fmt.Sprintf(format, args...)) }

	for _, folder := range testFolders(t, root) {
		functions := parseTests(t, root, folder)
		for test := range functions {
			isTest := strings.HasPrefix(test, "Test") || strings.HasPrefix(test, "Fuzz")
			if !isTest || test == "TestMain" {
				continue
			}

			reached := reachableExpressions(functions, test)
			calls := slices.Collect(maps.Values(reached))
			if slices.ContainsFunc(calls, virtual.MatchString) {
				continue
			}

			unmarked := !slices.ContainsFunc(calls, tier.MatchString)
			for at, text := range reached {
				switch {
				case unmarked && starts.MatchString(folder+" "+text) && !harmless.MatchString(text):
					report("%s: %s calls %s in real time: begin it with check.E2E(t)",
						folder, test, strings.Split(text, "(")[0])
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

// testFolders returns the folders whose tests `go test ./...` runs.
func testFolders(t *testing.T, root string) (folders []string) {
	t.Helper()
	modules := files(t, root, `go\.mod$`)
	for _, name := range files(t, root, `_test\.go$`) {
		contains := func(module string) bool { return strings.HasPrefix(name, path.Dir(module)+"/") }
		if !slices.ContainsFunc(modules, contains) {
			folders = append(folders, path.Dir(name))
		}
	}

	slices.Sort(folders)
	return slices.Compact(folders)
}

func TestTiers_RealTimeTestsAreMarked(t *testing.T) {
	expectNone(t, findWrongTiers(t, repository))

	root := plant(t, map[string]string{
		"go.mod": "",
		"a/a_test.go": `package a
			func start() { nodetest.Start() }
			func TestMarked() { check.E2E(t); start(); check.Eventually(t, check.Patience, what, ok) }
			func TestUnmarked() { start() }
			func TestVirtual() { synctest.Test(t, func() { start(); check.Within(time.Second, ok) }) }
			func TestHasty() { check.Within(time.Second, ok) }
			func TestTimed() { _ = time.Since(began) > time.Second }`,
		"b/b_test.go": `package b
			func TestMain() { check.E2EEnabled() }
			func TestProcess() { proc.Start() }`,
	})
	expect(t, findWrongTiers(t, root),
		"a_test.go:6: a test in real time waits", "a_test.go:7: an upper bound", "TestUnmarked calls nodetest.Start")
}

// findE2EOnlyPackages returns the packages in which the first tier skips every test.
func findE2EOnlyPackages(t *testing.T, root string) (packages []string) {
	isTest := regexp.MustCompile(`^(Test|Fuzz|Example)`)
	skips := regexp.MustCompile(`^check\.(E2E|Nightly)\(`)

	for _, folder := range testFolders(t, root) {
		functions := parseTests(t, root, folder)
		mainCalls := slices.Collect(maps.Values(reachableExpressions(functions, "TestMain")))
		mainSkips := slices.Contains(mainCalls, "check.E2EEnabled()")

		tests, skipped := 0, 0
		for name := range functions {
			if !isTest.MatchString(name) || name == "TestMain" {
				continue
			}

			tests++
			calls := slices.Collect(maps.Values(reachableExpressions(functions, name)))
			if mainSkips || slices.ContainsFunc(calls, skips.MatchString) {
				skipped++
			}
		}

		if tests > 0 && skipped == tests {
			packages = append(packages, "./"+folder)
		}
	}

	return packages
}

func TestTiers_MakefileListsE2EOnlyPackages(t *testing.T) {
	want := "\nE2E_ONLY := " + strings.Join(findE2EOnlyPackages(t, repository), " ") + "\n"
	if !strings.Contains(read(t, repository, "Makefile"), want) {
		t.Errorf("the Makefile must have the line%s", want)
	}

	root := plant(t, map[string]string{
		"go.mod":      "",
		"a/a_test.go": "package a\nfunc TestSlow() { check.E2E(t) }",
		"b/b_test.go": "package b\nfunc TestSlow() { check.E2E(t) }\nfunc Example() {}",
	})
	expect(t, findE2EOnlyPackages(t, root), "./a")
}

// findNeverRunTests finds modules with tests, and build tags of test files, that no check of test/tools/check.sh passes
// to `go test`.
func findNeverRunTests(t *testing.T, root string) (findings []string) {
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

func TestTiers_EveryModuleAndBuildTagIsRun(t *testing.T) {
	expectNone(t, findNeverRunTests(t, repository))
	root := plant(t, map[string]string{
		"test/tools/check.sh": `"$GO" test -tags known ./...`,
		"a_test.go":           "//go:build known\n",
		"b_test.go":           "//go:build lost\n",
		"m/go.mod":            "",
		"m/m_test.go":         "",
	})
	expect(t, findNeverRunTests(t, root), "b_test.go is never run", "m/m_test.go is never run")
}
