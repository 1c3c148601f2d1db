package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

var (
	// quotedCommand matches a command in backticks or in a page, and one that a help text or a message quotes.
	quotedCommand = regexp.MustCompile("(?:`|<code[^>]*>|(?:[a-z.] | \\(|\\\\|\n)\"|\\$\\()bizra ([a-z][^`\"<|;&#'()\\\\\n]*)[`\"<|;&#'()\\\\]")
	// exampleCommand matches a line of an example.
	exampleCommand = regexp.MustCompile("(?m)(?:^ *|\\$ |  )bizra ([a-z][^`\"<|;&#'()\\\\\n]*)")
	plainWord      = regexp.MustCompile(`^[a-z][a-z-]*$`)
	flagName       = regexp.MustCompile(`^--([a-z][a-z-]*)`)
)

// checkMention returns an error if a command line, without "bizra", has a command or a flag that does not exist.
func checkMention(tree *cobra.Command, line string) error {
	line, _, _ = strings.Cut(line, " -- ")
	command, rest, _ := tree.Find(strings.Fields(line))
	if command.HasSubCommands() && len(rest) > 0 && plainWord.MatchString(rest[0]) {
		return fmt.Errorf("`%s` has no command %s", command.CommandPath(), rest[0])
	}

	for _, word := range rest {
		if m := flagName.FindStringSubmatch(word); len(m) > 1 && m[1] != "help" && command.Flag(m[1]) == nil {
			return fmt.Errorf("`%s` has no flag %s", command.CommandPath(), m[0])
		}
	}
	return nil
}

// mentionsIn returns the command lines in a file, without "bizra". In Markdown, only blocks of code have examples.
func mentionsIn(name, text string) (lines []string) {
	text = strings.ReplaceAll(text, `return "`, "") // this begins a message, and quotes nothing
	found := quotedCommand.FindAllStringSubmatch(text, -1)
	for i, part := range strings.Split(text, "```") {
		if path.Ext(name) != ".md" || i%2 == 1 {
			found = append(found, exampleCommand.FindAllStringSubmatch(part, -1)...)
		}
	}

	// Sentences about the program look like commands.
	prose := strings.Fields("is has was does did cannot could will needs")
	for _, m := range found {
		if !slices.Contains(prose, strings.Fields(m[1])[0]) {
			lines = append(lines, m[1])
		}
	}
	return lines
}

// TestMentions_NameExistingCommandsAndFlags checks each command and flag that the docs, messages, pages and scripts
// name.
func TestMentions_NameExistingCommandsAndFlags(t *testing.T) {
	tree := newRootCommand()
	tree.InitDefaultHelpCmd()
	tree.InitDefaultCompletionCmd()
	for _, wrong := range []string{"peers", "ledger fsck", "node --home a"} {
		if checkMention(tree, wrong) == nil {
			t.Fatalf("the check accepts `bizra %s`", wrong)
		}
	}

	// Decisions are history, so they may name commands of their time.
	skipped := strings.Fields(".git .venv bin dist node_modules testdata tests decisions")
	kinds := strings.Fields(".go .md .html .sh .py .ts .yaml .tpl")
	project := os.DirFS("../..")
	checked := 0
	err := fs.WalkDir(project, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(skipped, entry.Name()):
			return fs.SkipDir
		case !slices.Contains(kinds, path.Ext(name)) || strings.HasSuffix(name, "_test.go"):
			return nil
		}

		text, err := fs.ReadFile(project, name)
		if !strings.Contains(string(text), "bizra ") {
			return err
		}

		for _, line := range mentionsIn(name, string(text)) {
			checked++
			if err := checkMention(tree, line); err != nil {
				t.Errorf("%s names `bizra %s`, but %v", name, line, err)
			}
		}
		return nil
	})
	if err != nil || checked < 500 {
		t.Errorf("checked %d mentions, with error %v; want at least 500", checked, err)
	}
}
