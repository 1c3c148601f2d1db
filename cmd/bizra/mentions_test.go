package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/test/kit/check"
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

	for _, m := range found {
		if !isProse(strings.Fields(m[1])[0]) {
			lines = append(lines, m[1])
		}
	}
	return lines
}

// isProse reports whether a text ends with a word that follows "bizra" in a sentence about the program.
func isProse(text string) bool {
	word := text[strings.LastIndex(text, " ")+1:]
	return slices.Contains(strings.Fields("is has was does did cannot could will needs"), word)
}

var (
	// suggestedCommand matches a command that a message or a help text quotes, and the word that tells the user to run
	// it.
	suggestedCommand = regexp.MustCompile("(?i)(run )?(?:`bizra ([a-z][^`]*)`|\"bizra ([a-z][^\"]*)\")")
	// bareCommand matches a command that a message has after a label or on a line of its own, without quotes.
	bareCommand = regexp.MustCompile(`(?:  |\w: |\t)bizra [a-z]+`)
	shellQuoted = regexp.MustCompile(`'[^']*'|"[^"]*"`)
	printVerb   = regexp.MustCompile(`%[-.*\d\[\]]*[a-z]`)
)

// checkMessages checks the commands in the string literals of a Go file.
func checkMessages(t *testing.T, tree *cobra.Command, name string, source []byte) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	check.NoError(t, err)

	// These files print their blocks of commands directly, so nothing wraps them.
	printsDirectly := slices.Contains([]string{"nodecmd/dev.go", "guardcmd/up.go"},
		strings.TrimPrefix(name, "cmd/bizra/internal/"))
	ast.Inspect(file, func(node ast.Node) bool {
		text, isText := joinLiterals(node)
		if !isText {
			return true
		}

		isExample := strings.HasPrefix(text, "  ") && strings.Contains(name, "cmd/")
		if bare := bareCommand.FindString(text); bare != "" && !isExample && !printsDirectly && !isProse(bare) {
			t.Errorf("%s: %q could be wrapped: put it in backquotes, or use format.Command", name, bare)
		}
		for _, m := range suggestedCommand.FindAllStringSubmatch(printVerb.ReplaceAllString(text, "1"), -1) {
			if err := checkSuggestion(tree, m[2]+m[3], m[1] != "" && m[2] != ""); err != nil {
				t.Errorf("%s suggests %s, but %v", name, m[0], err)
			}
		}
		return false
	})
}

var (
	pageCommand = regexp.MustCompile(`<code[^>]*>bizra ([a-z][^<&]*)`)
	// pageFlags matches the action of a template that adds --node or --context.
	pageFlags = regexp.MustCompile(`{{with \$\.Flags}} {{\.}}{{end}}|{{\.Flags}}`)
)

// checkPage checks that the commands in a template have their arguments. It skips those that the template computes.
func checkPage(t *testing.T, tree *cobra.Command, name, text string) {
	t.Helper()
	for _, m := range pageCommand.FindAllStringSubmatch(pageFlags.ReplaceAllString(text, ""), -1) {
		if strings.Contains(m[1], "{{") {
			continue
		}
		if err := checkSuggestion(tree, m[1], true); err != nil {
			t.Errorf("%s suggests `bizra %s`, but %v", name, m[1], err)
		}
	}
}

// joinLiterals returns the text of a string literal, or of a concatenation with one. Other operands become "1".
func joinLiterals(node ast.Node) (text string, isText bool) {
	switch node := node.(type) {
	case *ast.BasicLit:
		if node.Kind == token.STRING {
			return must(strconv.Unquote(node.Value)), true
		}
	case *ast.BinaryExpr:
		if node.Op == token.ADD {
			left, isLeftText := joinLiterals(node.X)
			right, isRightText := joinLiterals(node.Y)
			return left + right, isLeftText || isRightText
		}
	}
	return "1", false
}

// checkSuggestion is [checkMention] for what a program prints, which must not name anything hidden. If the user is told
// to run the command, it must also have all its arguments.
func checkSuggestion(tree *cobra.Command, line string, mustRun bool) error {
	line = shellQuoted.ReplaceAllString(line, "1")
	if err := checkMention(tree, line); err != nil {
		return err
	}
	if strings.Contains(line, "\n") {
		return errors.New("it has a line break")
	}
	if strings.HasPrefix(line, "invite approver") && !strings.Contains(line, "--name") {
		return errors.New("it needs --name")
	}

	command, rest, _ := tree.Find(strings.Fields(line))
	isHiddenFlag := func(word string) bool {
		flag := command.Flag(strings.TrimPrefix(word, "--"))
		return strings.HasPrefix(word, "--") && flag != nil && flag.Hidden
	}
	if command.Hidden || command.HasParent() && command.Parent().Hidden || slices.ContainsFunc(rest, isHiddenFlag) {
		return errors.New("the help hides it")
	}
	if !mustRun || slices.Contains(rest, "--help") {
		return nil
	}

	// A command keeps the flags that it has parsed.
	if strings.Contains(line, " --") {
		command, _, _ = newRootCommand().Find(strings.Fields(line))
	}
	err := command.ParseFlags(rest)
	if _, isPlaceholder := errors.AsType[*pflag.InvalidValueError](err); isPlaceholder {
		return nil
	}
	if err != nil {
		return err
	}
	if command.PreRunE != nil {
		if err := command.PreRunE(command, nil); err != nil && strings.Contains(err.Error(), "is required") {
			return err
		}
	}
	return command.ValidateArgs(command.Flags().Args())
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
	skipped := strings.Fields(".git .venv bin dist node_modules testdata tests")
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
		if path.Ext(name) == ".go" && !strings.HasPrefix(name, "test/") {
			checkMessages(t, tree, name, text)
		}
		if strings.HasPrefix(name, "node/ui/templates/") {
			checkPage(t, tree, name, string(text))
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
