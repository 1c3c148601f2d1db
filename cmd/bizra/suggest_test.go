package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
)

// TestSuggest_NamesExistingCommandsAndFlags checks that each guess is no command, and that the commands and flags in
// all advice exist.
func TestSuggest_NamesExistingCommandsAndFlags(t *testing.T) {
	tree := newRootCommand()
	exist := func(advice string) {
		for _, m := range regexp.MustCompile("`bizra ([^`]*)`").FindAllStringSubmatch(advice, -1) {
			c, rest, _ := tree.Find(strings.Fields(m[1]))
			if c == tree || c.HasSubCommands() && len(rest) > 0 {
				t.Errorf("there is no command %s", m[0])
			}
			for _, word := range rest {
				if name, isFlag := strings.CutPrefix(word, "--"); isFlag && c.Flag(name) == nil {
					t.Errorf("%s has no flag %s", c.CommandPath(), word)
				}
			}
		}
	}

	for names, advice := range suggest.Guesses() {
		exist(advice)
		for name := range strings.SplitSeq(names, "|") {
			var out strings.Builder
			if code := run(t.Context(), strings.Fields(name), nil, &out, &out); code != root.ExitUsage || !strings.Contains(out.String(), advice) {
				t.Errorf("bizra %s: exit code %d, want the advice %q in %s", name, code, advice, out.String())
			}
		}
	}

	for path, other := range suggest.Lookalikes() {
		exist(other)
		if c, _, _ := tree.Find(strings.Fields(path)); c.CommandPath() != "bizra "+path || !strings.Contains(c.Long, other) {
			t.Errorf("the help of bizra %s does not say %q", path, other)
		}
	}
}

func TestSuggest_NamesSuccessorOfRenamedCommand(t *testing.T) {
	for old, successor := range suggest.Renamed() {
		if err := checkMention(newRootCommand(), successor); err != nil {
			t.Errorf("the successor of bizra %s: %v", old, err)
		}

		var out strings.Builder
		code := run(t.Context(), strings.Fields(old), nil, &out, &out)
		if code != root.ExitUsage || !strings.Contains(out.String(), "`bizra "+successor+"`") {
			t.Errorf("bizra %s: exit code %d and %q, want the advice %q", old, code, out.String(), successor)
		}
	}
}
