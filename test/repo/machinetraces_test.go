package repo

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// findMachineTraces finds text that only makes sense on the machine where it was written. In each pattern, one letter
// is in brackets so that this file passes its own check.
func findMachineTraces(t *testing.T, root string) (findings []string) {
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

		// TestGitleaks_RulesEqualUpstream shows that nothing in this file comes from us.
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

func TestFiles_HaveNoDeveloperMachineTraces(t *testing.T) {
	expectNone(t, findMachineTraces(t, repository))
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
	expect(t, findMachineTraces(t, root), "a.txt:1: ", "a.txt:2: ", "a.txt:3: ", "a.txt:4: ", "a.txt:5: ", "a.txt:6: ", "a.txt:7: ", "a.txt:8: ", "src/a.py:1: ")
}
