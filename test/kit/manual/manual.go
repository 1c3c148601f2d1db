// Package manual keeps the generated parts of the manual up to date. A test computes a part from the code, and fails if
// the page differs. With the -rewrite flag, it updates the page instead. `make docs-generate` does that for all pages.
// The package does not build the site: scripts/manual does.
package manual

import (
	"flag"
	"os"
	"strings"
	"testing"
)

//nolint:gochecknoglobals // the flags of a test must exist before it starts
var rewrite = flag.Bool("rewrite", false, "update the generated parts of the documents")

// Read returns the text of a page.
func Read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path) //nolint:gosec // the test names its own page
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// CheckFile compares a whole file with the text that the code gives.
func CheckFile(t testing.TB, path, want string) {
	t.Helper()
	if Read(t, path) == want {
		return
	}

	if !*rewrite {
		t.Errorf("%s differs from the code; run this test with -rewrite, or `make docs-generate`", path)
		return
	}
	if err := os.WriteFile(path, []byte(want), 0o600); err != nil {
		t.Fatal(err)
	}
}

// CheckPart compares a part of a page with the text that the code gives. The part lies between the lines
// "<!-- NAME: written by FILE -->" and "<!-- end of NAME -->".
func CheckPart(t testing.TB, path, name, want string) {
	t.Helper()
	begin := "<!-- " + name + ": written by "
	end := "<!-- end of " + name + " -->"

	head, rest, _ := strings.Cut(Read(t, path), begin)
	writer, rest, _ := strings.Cut(rest, "\n")
	_, tail, found := strings.Cut(rest, end)
	if !found {
		t.Fatalf("%s lacks the lines %q and %q", path, begin+"FILE -->", end)
	}

	CheckFile(t, path, head+begin+writer+"\n"+want+end+tail)
}

// Header returns the first two lines of a table.
func Header(columns ...string) string {
	return Row(columns...) + strings.Repeat("| --- ", len(columns)) + "|\n"
}

// Row returns a line of a table. The cells are plain text, with code between backticks.
func Row(cells ...string) string {
	inCell := strings.NewReplacer("|", `\|`, "\n", " ")
	var row strings.Builder
	for _, cell := range cells {
		row.WriteString("| " + inCell.Replace(escape(cell)) + " ")
	}
	return row.String() + "|\n"
}

// escape keeps Markdown from reading plain text as formatting. It leaves code between backticks alone.
func escape(text string) string {
	special := strings.NewReplacer(`\`, `\\`, "<", `\<`, "*", `\*`, "~", `\~`, "__", `\_\_`)
	parts := strings.Split(text, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = special.Replace(parts[i])
	}
	return strings.Join(parts, "`")
}
