package repo

import (
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
)

// deadLinks finds relative links in Markdown files to files or headings that do not exist, or that are outside the
// repository.
func deadLinks(t *testing.T, root string) (findings []string) {
	for _, path := range files(t, root, `\.md$`) {
		if strings.Contains("/"+path, "/testdata/") {
			continue
		}
		for _, link := range links(read(t, root, path)) {
			if what := followLink(root, path, link.target); what != "" {
				findings = append(findings, fmt.Sprintf("%s:%d: %s", path, link.line, what))
			}
		}
	}
	return findings
}

type link struct {
	target string
	line   int
}

var (
	inlineLink     = regexp.MustCompile(`\]\(\s*<?([^()\s<>]+)>?(?:\s+"[^"]*")?\s*\)`)
	referenceLink  = regexp.MustCompile(`^ {0,3}\[[^\]]+\]:\s*<?([^\s<>]+)>?`)
	inlineCode     = regexp.MustCompile("`[^`]*`")
	headingLine    = regexp.MustCompile(`^ {0,3}#{1,6}\s+(.*?)\s*#*$`)
	headingLinkish = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)
)

// links returns the links in a document, except those in code.
func links(text string) []link {
	var found []link
	for i, line := range proseLines(text) {
		line = inlineCode.ReplaceAllString(line, "")
		for _, match := range inlineLink.FindAllStringSubmatch(line, -1) {
			found = append(found, link{match[1], i + 1})
		}
		if match := referenceLink.FindStringSubmatch(line); match != nil {
			found = append(found, link{match[1], i + 1})
		}
	}

	return found
}

// proseLines returns the lines of a document. Lines in fenced code blocks are empty.
func proseLines(text string) []string {
	lines := strings.Split(text, "\n")
	fence := ""
	for i, line := range lines {
		trimmed := strings.TrimLeft(line, " ")
		switch {
		case fence != "":
			lines[i] = ""
			if strings.HasPrefix(trimmed, fence) {
				fence = ""
			}
		case strings.HasPrefix(trimmed, "```"), strings.HasPrefix(trimmed, "~~~"):
			fence = trimmed[:3]
			lines[i] = ""
		}
	}

	return lines
}

// followLink returns what is wrong with a link in a document, or "".
func followLink(root, from, target string) string {
	parsed, err := url.Parse(target)
	if err != nil {
		return fmt.Sprintf("link %q is not a URL", target)
	}
	if parsed.Scheme != "" || parsed.Host != "" {
		return ""
	}

	at := from
	if parsed.Path != "" {
		if path.IsAbs(parsed.Path) {
			return fmt.Sprintf("link %q is absolute; make it relative to this file", target)
		}
		at = path.Join(path.Dir(from), parsed.Path)
	}

	if at == ".." || strings.HasPrefix(at, "../") {
		return fmt.Sprintf("link %q leaves the repository", target)
	}
	if _, err := os.Stat(filepath.Join(root, at)); err != nil {
		return fmt.Sprintf("link %q: there is no such file", target)
	}
	if parsed.Fragment == "" || !strings.HasSuffix(at, ".md") {
		return ""
	}

	text, err := os.ReadFile(filepath.Join(root, at))
	if err != nil {
		return fmt.Sprintf("link %q: %v", target, err)
	}
	if !anchors(string(text))[parsed.Fragment] {
		return fmt.Sprintf("link %q: %s has no such heading", target, at)
	}
	return ""
}

// anchors returns the fragments of a document's headings, as GitHub creates them.
func anchors(text string) map[string]bool {
	found := make(map[string]bool)
	for _, line := range proseLines(text) {
		match := headingLine.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		slug := headingSlug(headingLinkish.ReplaceAllString(match[1], "$1"))
		unique := slug
		for n := 1; found[unique]; n++ {
			unique = fmt.Sprintf("%s-%d", slug, n)
		}
		found[unique] = true
	}

	return found
}

func headingSlug(heading string) string {
	var slug strings.Builder
	for _, r := range strings.ToLower(heading) {
		switch {
		case unicode.IsLetter(r), unicode.IsDigit(r), r == '-', r == '_':
			slug.WriteRune(r)
		case r == ' ':
			slug.WriteByte('-')
		}
	}
	return slug.String()
}

func TestDocs_HaveNoDeadLinks(t *testing.T) {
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
