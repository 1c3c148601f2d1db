// Package repo checks repository conventions that golangci-lint cannot: documentation links, tables that must match the
// code, import layering, and leaked details of a developer's machine.
package repo

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	repository   = "../.."
	fileBytesMax = 4 << 20 // longer files are not searched
)

// files returns the files below root with a matching path, sorted. It leaves out what was built or installed.
func files(t *testing.T, root, pattern string) (found []string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	generated := regexp.MustCompile(`^(\.git|bin|dist|dist-files|sdk/\w+/dist)$|(^|/)(node_modules|\.?venv|__pycache__|\.\w+_cache)$`)
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && generated.MatchString(path):
			return fs.SkipDir
		case entry.Type().IsRegular() && path != ".git" && wanted.MatchString(path): // in a worktree, .git is a file
			found = append(found, path)
		}
		return nil
	})
	if err != nil || len(found) == 0 {
		t.Fatalf("%d files below %s match %s, so nothing was checked: %v", len(found), root, pattern, err)
	}
	return found
}

// read returns the content of a text file, or "" for a binary or a very long one.
func read(t *testing.T, root, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	if len(text) > fileBytesMax || bytes.IndexByte(text[:min(len(text), 8000)], 0) >= 0 {
		return ""
	}
	return string(text)
}

func expectNone(t *testing.T, findings []string) {
	t.Helper()
	for _, f := range findings {
		t.Error(f)
	}
}

// expect fails unless each finding contains the text at its position.
func expect(t *testing.T, findings []string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(findings, want, strings.Contains) {
		t.Errorf("found:\n%s\nwant:\n%s", strings.Join(findings, "\n"), strings.Join(want, "\n"))
	}
}

// plant writes files into a new folder.
func plant(t *testing.T, files map[string]string) (root string) {
	t.Helper()
	root = t.TempDir()
	for path, text := range files {
		path = filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	return root
}

func TestLinks(t *testing.T) {
	expectNone(t, deadLinks(t, repository))
	root := plant(t, map[string]string{
		"README.md": strings.Join([]string{
			"# Front door",
			"[good](docs/a.md) [heading](docs/a.md#second-part-2) ![picture](docs/p.png \"title\") [here](#front-door)",
			"[site](https://example.test/x.md) [mail](mailto:a@example.test) [folder](docs/)",
			"[gone](docs/gone.md)",
			"[no heading](docs/a.md#third)",
			"[out](../other/README.md)",
			"[absolute](/docs/a.md)",
			"`[code](gone.md)`",
			"```",
			"[fenced](gone.md)",
			"# Fenced heading",
			"```",
			"[fenced heading](#fenced-heading)",
			"[reference]: docs/gone.md",
		}, "\n"),
		"docs/a.md":       "# A\n\n## Second [part](b.md), 2\n\n[up](../README.md)\n[b](b.md)\n",
		"docs/b.md":       "# Same\n\n# Same\n\n[one](#same) [two](#same-1) [three](#same-2)\n",
		"docs/p.png":      "",
		"testdata/bad.md": "[gone](gone.md)\n",
	})

	expect(t, deadLinks(t, root),
		`README.md:4: link "docs/gone.md": there is no such file`,
		`README.md:5: link "docs/a.md#third": docs/a.md has no such heading`,
		`README.md:6: link "../other/README.md" leaves the repository`,
		`README.md:7: link "/docs/a.md" is absolute`,
		`README.md:13: link "#fenced-heading": README.md has no such heading`,
		`README.md:14: link "docs/gone.md": there is no such file`,
		`docs/b.md:5: link "#same-2": docs/b.md has no such heading`)
}

// traces finds text that only makes sense on the machine where it was written. In each pattern, one letter is in
// brackets so that this file passes its own check.
func traces(t *testing.T, root string) (findings []string) {
	trace := regexp.MustCompile(strings.Join([]string{
		`(?m)(?:^|[^\w./-])/(?:wor[k]\b|roo[t]/|User[s]/)`,
		`(?:^|[^\w.-])/tmp/b[z]\b`,
		`\.\./shar[e]d\b`,
		`\bfar[m]-[a-z]+\b|\.librar[y]/|\bissues sho[w] [0-9]`,
		`\b(?:prox[y]\.golang\.org|sum\.golan[g]\.org|registr[y]\.npmjs\.org|de[b]\.debian\.org|files\.python[h]osted\.org)\b`,
		`^(?:<{7}|>{7}) `,
	}, "|"))

	// The regular expression takes seconds for the whole repository, so it sees only lines with a part of a pattern.
	parts := []string{"/wor", "/roo", "/User", "/tmp/b", "/shar", "farm", ".librar", "issues sho", ".org", "<<<", ">>>"}

	for _, path := range files(t, root, ``) {
		if path == "go.sum" || strings.HasSuffix(path, "/go.sum") {
			continue
		}

		// TestGitleaksRulesEqualUpstream shows that nothing in this file comes from us.
		if path == "guard/secret/gitleaks/gitleaks.toml" {
			continue
		}

		for i, line := range strings.Split(read(t, root, path), "\n") {
			if !slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(line, part) }) {
				continue
			}
			for _, found := range trace.FindAllString(line, -1) {
				findings = append(findings, fmt.Sprintf("%s:%d: %q exists only on a developer's machine, or is left from a merge",
					path, i+1, strings.TrimSpace(found)))
			}
		}
	}

	return findings
}

func TestNoTraceOfTheMachine(t *testing.T) {
	expectNone(t, traces(t, repository))
	slash := "/"
	root := plant(t, map[string]string{
		"a.txt": strings.Join([]string{
			"see " + slash + "work/main/x.go",
			"cd " + slash + "root/src",
			"`" + slash + "Users/me`",
			"out=" + slash + "tmp/b" + "z/log",
			"read .." + slash + "shared/NOTES.md",
			"run farm" + "-check",
			"from proxy" + ".golang.org",
			strings.Repeat("<", 7) + " HEAD",
			"fine: https://example.test/root/x /tmp/bizra network/ a/work/b /rooted/",
		}, "\n"),
		"binary": "\x00 " + slash + "root/src",
		"go.sum": slash + "root/src",
		".git":   "gitdir: " + slash + "work/x/.git/worktrees/y\n",

		"sdk/python/src/a.py":                slash + "root/src",
		"sdk/python/src/__pycache__/a":       slash + "root/src",
		"sdk/typescript/node_modules/a/a.js": slash + "root/src",
	})
	expect(t, traces(t, root), "a.txt:1: ", "a.txt:2: ", "a.txt:3: ", "a.txt:4: ", "a.txt:5: ", "a.txt:6: ", "a.txt:7: ", "a.txt:8: ", "src/a.py:1: ")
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

func TestSecurityNamesTests(t *testing.T) {
	expectNone(t, missingTests(t, repository, "docs/security.md"))
	expectNone(t, missingTests(t, repository, "docs/known-issues.md"))
	expectNone(t, missingTests(t, repository, "CONTRIBUTING.md"))
	root := plant(t, map[string]string{
		"doc.md":    "`TestHere` `TestGone`",
		"a_test.go": "package a\n\nfunc TestHere(t *testing.T) {}\n",
	})
	expect(t, missingTests(t, root, "doc.md"), "doc.md names TestGone")
}

// unfuzzedDecoders compares the source files that decode bytes with a document's table. Its rows have the form
// | `folder` | what | `file.go`, … | `FuzzTarget`, … |, where a target in another folder is written folder.FuzzTarget.
func unfuzzedDecoders(t *testing.T, root, document, folders string) (findings []string) {
	decodes := regexp.MustCompile(`json\.(Unmarshal|NewDecoder)\(|\.Unmarshal(First)?\(|yaml\.NewDecoder\(|BigEndian\.Uint|pem\.Decode\(|pci\.(Parse|Decode|DecodeCanonical)\(|` +
		`pci\.Decoder\b|tlog\.Parse|note\.Open\(|torchwood\.(Parse|Read)|ReadMessage\(`)
	declaration := regexp.MustCompile(`(?m)^func (Fuzz\w+)\(`)
	decoders, targets := map[string]bool{}, map[string]bool{}
	for _, p := range files(t, root, `^(`+folders+`)/.*\.go$`) {
		text := read(t, root, p)
		switch {
		case strings.HasSuffix(p, "_test.go"):
			for _, m := range declaration.FindAllStringSubmatch(text, -1) {
				targets[path.Dir(p)+"."+m[1]] = true
			}
		case strings.Contains(p, "/fakemodel/") || matches("node/ui/... node/dev/...", p):
			// they read only what this program wrote or checked
		case !strings.Contains(p, "/testdata/") && decodes.MatchString(text):
			decoders[p] = true
		}
	}

	quoted := regexp.MustCompile("`([\\w./]+)`")
	for _, row := range regexp.MustCompile("(?m)^\\| `([\\w/]+)` \\|[^|]*\\|([^|]*)\\|([^|]*)\\|$").FindAllStringSubmatch(read(t, root, document), -1) {
		for _, file := range quoted.FindAllStringSubmatch(row[2], -1) {
			if p := path.Join(row[1], file[1]); !decoders[p] {
				findings = append(findings, fmt.Sprintf("%s lists %s, which decodes nothing", document, p))
			} else {
				delete(decoders, p)
			}
		}
		for _, target := range quoted.FindAllStringSubmatch(row[3], -1) {
			name := target[1]
			if !strings.Contains(name, ".") {
				name = row[1] + "." + name
			}
			if !targets[name] {
				findings = append(findings, fmt.Sprintf("%s lists the fuzz target %s, which does not exist",
					document, name))
			}
		}
	}

	for p := range decoders {
		findings = append(findings, fmt.Sprintf("%s decodes bytes, but %s does not list its fuzz target", p, document))
	}

	slices.Sort(findings)
	return findings
}

func TestEveryDecoderIsFuzzed(t *testing.T) {
	const folders = "agent|cmd/bizra|consensus|fsm|gossip|governance|guard/condition|guard/leaderanalysis|guard/origin|guard/secret|node|p2p|pci|" +
		"protocol|sdk|storage/backup|storage/lake|storage/memoryindex|storage/userfile"

	expectNone(t, unfuzzedDecoders(t, repository, "test/repo/testdata/decoders.md", folders))
	root := plant(t, map[string]string{
		"doc.md":   "| `a` | x | `old.go` | `FuzzGone` |\n",
		"a/new.go": "package a\n\nfunc f() { json.Unmarshal(nil, nil) }\n",
	})
	expect(t, unfuzzedDecoders(t, root, "doc.md", "a"), "a/new.go decodes bytes", "lists a/old.go, which decodes nothing", "lists the fuzz target a.FuzzGone")
}
