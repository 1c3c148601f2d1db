package repo

import (
	"regexp"
	"testing"
)

var manualPage = regexp.MustCompile(`\bdocs/[a-zA-Z/-]+\.md(#[a-z0-9-]+)?`)

// missingPages finds the pages and headings of the manual that files name, and that do not exist.
func missingPages(t *testing.T, root string, paths ...string) (findings []string) {
	for _, path := range paths {
		for _, page := range manualPage.FindAllString(read(t, root, path), -1) {
			if what := followLink(root, "README.md", page); what != "" {
				findings = append(findings, path+": "+what)
			}
		}
	}
	return findings
}

func TestDocs_KeepPagesThatReleasesName(t *testing.T) {
	expectNone(t, missingPages(t, repository, "test/repo/testdata/released_pages.txt"))
}

// Tests and workloads are left out, because they invent paths.
func TestDocs_HavePagesThatSourceNames(t *testing.T) {
	isTest := regexp.MustCompile(`_test\.go$|(^|/)(tests?|testdata)/`)
	for _, path := range files(t, repository, `\.(go|py|ts|sh|ya?ml|json|html|service|timer|txt|tpl)$`) {
		if !isTest.MatchString(path) {
			expectNone(t, missingPages(t, repository, path))
		}
	}

	root := plant(t, map[string]string{
		"docs/a.md": "# Here\n",
		"a.go":      "docs/a.md, docs/a.md#here, docs/a.md#gone, docs/b.md",
	})
	expect(t, missingPages(t, root, "a.go"), "has no such heading", "there is no such file")
}
