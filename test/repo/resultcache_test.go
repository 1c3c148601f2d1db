package repo

import (
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

// findUnwatchedPrograms finds tests, in any module, whose cached result would survive a change of a program that they
// run.
func findUnwatchedPrograms(t *testing.T, root string) (findings []string) {
	const command = `^exec\.Command(\(|Context\([^,]+, )`
	starts := regexp.MustCompile(`^(exec\.Command\w*|os\.StartProcess|proc\.Start|analysistest\.Run|packages\.Load)\(`)
	builds := regexp.MustCompile(command + `"(go|make)"`)
	watches := regexp.MustCompile(`^program\.(Build|Command|Watch)\(`)
	// The test binary and the shell lines in it are part of the cache key, and git is not ours.
	harmless := regexp.MustCompile(command + `(os\.Args\[0\]|self\b|"git"|"sh", "-c")`)
	constraint := regexp.MustCompile(`(?m)^//go:build (.*)`)

	tagsByFolder := map[string][]string{}
	for _, name := range files(t, root, `_test\.go$`) {
		header, _, _ := strings.Cut(read(t, root, name), "\npackage ")
		folder := path.Dir(name)
		tagsByFolder[folder] = append(tagsByFolder[folder], strings.Fields(constraint.FindString(header))...)
	}

	for folder, tags := range tagsByFolder {
		functions := parseTests(t, root, folder, tags...)
		for test := range functions {
			isTest := strings.HasPrefix(test, "Test") || strings.HasPrefix(test, "Fuzz")
			if !isTest {
				continue
			}

			calls := slices.Collect(maps.Values(reachableExpressions(functions, test)))
			watched := slices.ContainsFunc(calls, watches.MatchString)
			for _, call := range calls {
				switch {
				case builds.MatchString(call):
					findings = append(findings, fmt.Sprintf("%s: use test/kit/program instead of %s", folder, call))
				case !watched && starts.MatchString(call) && !harmless.MatchString(call):
					findings = append(findings, fmt.Sprintf("%s: %s starts a process: call program.Watch(t)", folder, test))
				}
			}
		}
	}

	slices.Sort(findings)
	return slices.Compact(findings)
}

func TestResultCache_TestsWatchProgramsTheyRun(t *testing.T) {
	expectNone(t, findUnwatchedPrograms(t, repository))

	root := plant(t, map[string]string{
		"a/a_test.go": `//go:build rare

			package a
			func script() { exec.CommandContext(ctx, "python3", "a.py") }
			func TestWatched() { program.Watch(t); script() }
			func TestUnwatched() { script() }
			func TestItself() { exec.Command(os.Args[0]) }`,
		"b/b_test.go": `package b
			func TestMain() { exec.Command("go", "build") }`,
	})
	expect(t, findUnwatchedPrograms(t, root), "a: TestUnwatched starts a process", "b: use test/kit/program")
}

// TestResultCache_IsInvalidatedByChangedFile runs the real go command, because the kit relies on details of its cache.
func TestResultCache_IsInvalidatedByChangedFile(t *testing.T) {
	check.E2E(t)

	const test = `package a
		import ("testing"; "example.test/test/kit/program")
		func TestA(t *testing.T) { program.Watch(t) }`
	root := plant(t, map[string]string{
		"go.mod":                      "module example.test\ngo 1.26\n",
		"test/kit/program/program.go": read(t, repository, "test/kit/program/program.go"),
		"cmd/a/main.go":               "",
		"cmd/a/static/embedded.html":  "",
		"same/a_test.go":              test,
		"nested/a_test.go":            test,
		"nested/go.mod":               "module nested\ngo 1.26\nrequire example.test v0.0.0\nreplace example.test => ..\n",
	})

	isCached := func(folder string) bool {
		command := program.Command(t, "go", "test", "-C", filepath.Join(root, folder), "-vet=off", ".")
		command.Env = append(os.Environ(), "GOFLAGS=")
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("go test in %s: %v\n%s", folder, err, out)
		}
		return strings.Contains(string(out), "(cached)")
	}

	for _, folder := range []string{"same", "nested"} {
		isCached(folder)
		for _, file := range []string{"cmd/a/main.go", "cmd/a/static/embedded.html", "cmd/a/new.go"} {
			if !isCached(folder) {
				t.Errorf("%s: the test ran again without a change", folder)
			}

			if err := os.WriteFile(filepath.Join(root, file), []byte(folder), 0o600); err != nil {
				t.Fatal(err)
			}
			if isCached(folder) {
				t.Errorf("%s: the result is still cached after a change of %s", folder, file)
			}
		}
	}
}
