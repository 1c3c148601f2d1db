package main

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

const cliDocumentPath = "../../docs/reference/cli.md"

var rewriteCLIDocument = flag.Bool("rewrite", false, "regenerate the lists in docs/reference/cli.md")

// commandsText lists all commands by group, as `bizra --help` groups them.
func commandsText(root *cobra.Command) string {
	var b strings.Builder
	for _, g := range root.Groups() {
		fmt.Fprintf(&b, "\n### %s\n\n| command | what it does |\n| --- | --- |\n", strings.TrimSuffix(g.Title, ":"))
		for _, c := range root.Commands() {
			if c.GroupID == g.ID {
				writeCommand(&b, c)
			}
		}
	}
	return b.String() + "\n"
}

// writeCommand adds a row for a command and for each of its subcommands. A command that only has subcommands has no
// row.
func writeCommand(b *strings.Builder, c *cobra.Command) {
	if !c.HasSubCommands() || c.HasLocalFlags() {
		use := strings.TrimSuffix(c.UseLine(), " [flags]")
		fmt.Fprintf(b, "| `%s` | %s |\n", strings.ReplaceAll(use, "|", `\|`), c.Short)
	}
	for _, sub := range c.Commands() {
		writeCommand(b, sub)
	}
}

func nodeOptionsText() string {
	node, _, _ := newRootCommand().Find([]string{"node"})
	return "```text\n" + node.Flags().FlagUsagesWrapped(120) + "```\n"
}

// TestCLIDocument compares docs/reference/cli.md with the commands. After a change, run:
// go test ./cmd/bizra -run TestCLIDocument -rewrite
func TestCLIDocument(t *testing.T) {
	content, err := os.ReadFile(cliDocumentPath)
	if err != nil {
		t.Fatal(err)
	}

	text := string(content)
	for name, want := range map[string]string{
		"commands":        commandsText(newRootCommand()),
		"options of node": nodeOptionsText(),
	} {
		begin := fmt.Sprintf("<!-- %s: written by cmd/bizra/docs_test.go -->\n", name)
		end := fmt.Sprintf("<!-- end of %s -->", name)
		head, rest, ok := strings.Cut(text, begin)
		old, tail, ok2 := strings.Cut(rest, end)
		if !ok || !ok2 {
			t.Fatalf("%s has no markers for %q", cliDocumentPath, name)
		}
		if old != want && !*rewriteCLIDocument {
			t.Errorf("%q in %s is out of date; run: go test ./cmd/bizra -run TestCLIDocument -rewrite",
				name, cliDocumentPath)
		}
		text = head + begin + want + end + tail
	}

	if *rewriteCLIDocument {
		if err := os.WriteFile(cliDocumentPath, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// TestHelpSuitsManualPages checks that no help text has a word in angle brackets. A manual page would drop it as HTML.
func TestHelpSuitsManualPages(t *testing.T) {
	tag := regexp.MustCompile(`<[a-zA-Z][^<>]*>`)
	for todo := []*cobra.Command{newRootCommand()}; len(todo) > 0; todo = append(todo[1:], todo[0].Commands()...) {
		if c := todo[0]; tag.MatchString(c.Long) {
			t.Errorf("the help of `%s` has %s: write it in capitals", c.CommandPath(), tag.FindString(c.Long))
		}
	}
}
