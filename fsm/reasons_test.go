package fsm

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/manual"
)

// TestReasonsPage_ListsEveryReason checks that docs/reference/reasons.md lists every reason that a ledger may contain,
// once, and no other.
func TestReasonsPage_ListsEveryReason(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/reasons.md")
	if err != nil {
		t.Fatal(err)
	}

	constant := regexp.MustCompile(`(?m)^(?:const |\t)[rR]eason[A-Z]\w* +(?:Reason )?= "([a-z-]+)"`)
	known := map[string]bool{}
	var sources []string
	for _, dir := range []string{".", "*", "../governance/session", "../governance/market", "../protocol/grant", "../protocol/outcome"} {
		found, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		sources = append(sources, found...)
	}

	for _, source := range sources {
		text, err := os.ReadFile(source)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range constant.FindAllSubmatch(text, -1) {
			known[string(m[1])] = true
			if n := strings.Count(string(page), "\n| `"+string(m[1])+"` |"); n != 1 {
				t.Errorf("docs/reference/reasons.md has %d rows for %s, want 1", n, m[1])
			}
		}
	}

	if len(known) < 50 {
		t.Errorf("the code has only %d reasons", len(known))
	}

	for _, m := range regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|").FindAllSubmatch(page, -1) {
		if !known[string(m[1])] {
			t.Errorf("docs/reference/reasons.md lists %s, which the code does not have", m[1])
		}
	}
}

// TestReasonsDocument checks that the page explains each reason with the sentence of a receipt.
func TestReasonsDocument(t *testing.T) {
	const path = "../docs/reference/reasons.md"
	rows := regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\| ([^|]+) \\|.*\n")
	want := rows.ReplaceAllStringFunc(manual.Read(t, path), func(row string) string {
		cells := rows.FindStringSubmatch(row)
		reason, code := cells[1], cells[2]
		if explainReason(reason) == "" {
			return row // its message is computed
		}
		return manual.Row("`"+reason+"`", code, explainReason(reason))
	})

	manual.CheckFile(t, path, want)
}
