package repo

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// missingCommands finds make targets, commands of bizra and scenarios that a document names and the repository lacks. A
// test of cmd/bizra keeps the list of commands in its help.txt current.
func missingCommands(t *testing.T, root, document string) (findings []string) {
	makefile := read(t, root, "Makefile")
	commands := read(t, root, "cmd/bizra/testdata/help.txt")
	scenarios := files(t, root, `^sim/scenarios/`)
	checks, benchmarks := read(t, root, "test/tools/check.sh"), read(t, root, "test/tools/bench.sh")
	for _, kind := range []struct {
		pattern string
		exists  func(name string) bool
	}{
		{"`make ([a-z][a-z0-9-]*)", func(name string) bool {
			check, ok := strings.CutPrefix(name, "check-")
			return strings.Contains(makefile, "\n"+name+":") || ok && strings.Contains(checks, "\n"+check+")")
		}},
		{"WHAT=([a-z]+)", func(name string) bool { return strings.Contains(benchmarks, "\n"+name+")") }},
		{
			"`(bizra(?: [a-z]+)+)",
			func(name string) bool { return strings.Contains(commands, "$ "+name+" --help\n") },
		},
		{
			"--scenario ([a-z0-9-]+)",
			func(name string) bool { return slices.Contains(scenarios, "sim/scenarios/"+name+".yaml") },
		},
	} {
		for _, name := range regexp.MustCompile(kind.pattern).FindAllStringSubmatch(read(t, root, document), -1) {
			if !kind.exists(name[1]) {
				findings = append(findings, fmt.Sprintf("%s names %s, which does not exist",
					document, strings.TrimPrefix(name[0], "`")))
			}
		}
	}

	return findings
}

// TestDocs_NameExistingCommandsAndTests checks the pages that say how to see a feature or measure a figure. They name
// packages as links, which [TestDocs_HaveNoDeadLinks] checks.
func TestDocs_NameExistingCommandsAndTests(t *testing.T) {
	for _, document := range []string{"docs/blueprint.md", "docs/design/performance.md"} {
		expectNone(t, missingCommands(t, repository, document))
		expectNone(t, missingTests(t, repository, document))
	}

	root := plant(t, map[string]string{
		"Makefile":                    "\ntest-all: build\n",
		"cmd/bizra/testdata/help.txt": "$ bizra market show --help\n$ bizra verify --help\n",
		"sim/scenarios/calm.yaml":     "",
		"test/tools/check.sh":         "\nrace)",
		"test/tools/bench.sh":         "\netcd)",
		"doc.md": "`make test-all` `make test` `make check-race` `make check-walk` WHAT=etcd WHAT=luck " +
			"`bizra verify FILE` `bizra market show --json` `bizra market rob` --scenario calm --scenario storm",
	})

	expect(t, missingCommands(t, root, "doc.md"), "make test,", "make check-walk,", "WHAT=luck,", "bizra market rob,", "--scenario storm,")
}

// missingDeclarations checks the links of the form [`Name`](file.go) and [`Type.Method`](file.go) in a document.
func missingDeclarations(t *testing.T, root, document string) (findings []string) {
	codeLink := regexp.MustCompile("\\[`(?:(\\w+)\\.)?(\\w+)`\\]\\(([\\w./]+\\.go)\\)")
	for _, link := range codeLink.FindAllStringSubmatch(read(t, root, document), -1) {
		receiver, name, file := link[1], link[2], path.Join(path.Dir(document), link[3])

		declaration := `(?m)^(func|type) ` + name + `\b`
		if receiver != "" {
			declaration = `(?m)^func \(\w+ \*?` + receiver + `\) ` + name + `\(`
		}

		if !regexp.MustCompile(declaration).MatchString(read(t, root, file)) {
			findings = append(findings, fmt.Sprintf("%s links to %s in %s, which does not declare it", document, name, file))
		}
	}
	return findings
}

func TestDocs_ArchitectureLinksToDeclarations(t *testing.T) {
	expectNone(t, missingDeclarations(t, repository, "docs/architecture.md"))

	root := plant(t, map[string]string{
		"docs/a.md": "[`Open`](../a.go) [`Store.Get`](../a.go) [`Store.Put`](../a.go) [`Get`](../a.go)",
		"a.go":      "package a\n\nfunc Open() {}\n\nfunc (s *Store) Get() {}\n",
	})
	expect(t, missingDeclarations(t, root, "docs/a.md"), "links to Put", "links to Get")
}

// missingTests finds tests and benchmarks that a document names and no test file declares.
func missingTests(t *testing.T, root, document string) (findings []string) {
	var declared strings.Builder
	for _, path := range files(t, root, `_test\.go$`) {
		declared.WriteString(read(t, root, path))
	}
	for _, name := range regexp.MustCompile("`((?:Test|Benchmark)\\w+)`").FindAllStringSubmatch(read(t, root, document), -1) {
		if !strings.Contains(declared.String(), "\nfunc "+name[1]+"(") {
			findings = append(findings, fmt.Sprintf("%s names %s, which no test file declares", document, name[1]))
		}
	}
	return findings
}

func TestDocs_CiteExistingTests(t *testing.T) {
	expectNone(t, missingTests(t, repository, "docs/security.md"))
	expectNone(t, missingTests(t, repository, "docs/known-issues.md"))
	expectNone(t, missingTests(t, repository, "CONTRIBUTING.md"))
	expectNone(t, missingTests(t, repository, "docs/design/changing.md"))
	root := plant(t, map[string]string{
		"doc.md":    "`TestHere` `TestGone`",
		"a_test.go": "package a\n\nfunc TestHere(t *testing.T) {}\n",
	})
	expect(t, missingTests(t, root, "doc.md"), "doc.md names TestGone")
}
