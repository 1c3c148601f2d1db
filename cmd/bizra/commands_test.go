package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
)

// The commands of bizra, by what they can do. A command is destructive if it can delete or overwrite data, end
// somebody's access or a rule, or give something away, and the user cannot simply undo that.
const (
	destructiveCommands = `
		access accept, access revoke, agent teams, bundle, constitution apply, down, federation approve,
		federation child remove, federation propose, invite, ledger erase, ledger purge, login,
		market pay, market release, memory forget, memory link, region lock, region recover, region reopen, up`

	// These add something, or change a setting that the same command changes back. They refuse to overwrite a file.
	changingCommands = `
		access register, access token, agent reset, approve, constitution upgrade, dev, federation child add,
		guard,
		hook export, hook flush, hook mode, hook sign, keygen, ledger backup, man, market buy, market reprice, mcp,
		kubernetes pause, kubernetes prepare, kubernetes setup, kubernetes test,
		memory add, memory import, memory serve, models add, models calibrate, models share, node, pattern find,
		pattern publish, pattern report, region transfer-leader, service, session open, session step, ui`

	// submit sends proofs that the user has written out, and reads them from standard input, where it cannot ask.
	rawCommands = `submit`

	readingCommands = `
		access list, agent list, agent show, check, constitution show, doctor, federation child list,
		federation show, hook test, ledger audit, ledger watch, log, log show, market epochs, market holders,
		market licenses, market show, memory export, memory search, memory show, models audit, models earnings,
		models explain, models list, pattern list, pattern show, replay, session list, session show, status, verify,
		version`
)

func commandsIn(lists ...string) (names []string) {
	for name := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		names = append(names, strings.TrimSpace(name))
	}
	return names
}

// runnableCommands returns the commands that do more than print their help, by name.
func runnableCommands() map[string]*cobra.Command {
	commands := map[string]*cobra.Command{}
	for todo := newRootCommand().Commands(); len(todo) > 0; todo = slices.Concat(todo[1:], todo[0].Commands()) {
		name := strings.TrimPrefix(todo[0].CommandPath(), "bizra ")
		if !todo[0].HasSubCommands() || name == "log" {
			commands[name] = todo[0]
		}
	}
	return commands
}

func TestCommands_AllAreClassified(t *testing.T) {
	classified := commandsIn(destructiveCommands, changingCommands, rawCommands, readingCommands)
	commands := runnableCommands()

	for name := range commands {
		if !slices.Contains(classified, name) {
			t.Errorf("`bizra %s` is in no list of this file: if it is destructive, make it call cli.Preview", name)
		}
	}
	for i, name := range classified {
		if commands[name] == nil || slices.Contains(classified[:i], name) {
			t.Errorf("`bizra %s` does not exist, or is listed twice", name)
		}
	}
}

// A script must show that each destructive command refuses to run without a terminal and without --yes.
func TestCommands_DestructiveOnesNeedConsent(t *testing.T) {
	paths, err := filepath.Glob("testdata/script/*.txtar")
	if err != nil {
		t.Fatal(err)
	}

	var scripts []byte
	for _, path := range paths {
		scripts = append(scripts, must(os.ReadFile(path))...)
	}

	commands := runnableCommands()
	for _, name := range commandsIn(destructiveCommands) {
		if cmd := commands[name]; cmd == nil || cmd.Flag("yes") == nil {
			t.Errorf("`bizra %s` is destructive, but has no --yes", name)
		}

		// invite asks the questions of access accept. Without a terminal, it leaves them to that command.
		refusal := regexp.MustCompile(`(?m)^exits 2 bizra ` + name + `\b.*\n(!? ?std.*\n)*stderr .*--yes`)
		if name != "invite" && !refusal.Match(scripts) {
			t.Errorf("no script has `exits 2 bizra %s …`, followed by a check that the error asks for --yes", name)
		}
	}
}

// TestCommands_FollowConventions checks rules that every command must follow.
func TestCommands_FollowConventions(t *testing.T) {
	seen := 0
	var walk func(c *cobra.Command)
	walk = func(c *cobra.Command) {
		seen++
		if c.Short == "" || c.Example == "" || c.RunE == nil || c.Args == nil {
			t.Errorf("%s: Short, Example, RunE and Args must be there", c.CommandPath())
		}
		if strings.HasSuffix(c.Short, ".") {
			t.Errorf("%s: Short is a phrase, without a full stop", c.CommandPath())
		}
		if c.InheritedFlags().Lookup("json") == nil && c.Flags().Lookup("json") == nil && c.PersistentFlags().Lookup("json") == nil {
			t.Errorf("%s: no --json", c.CommandPath())
		}
		if !strings.Contains(c.Example, "bizra "+strings.TrimPrefix(c.CommandPath(), "bizra ")) && c.HasParent() {
			t.Errorf("%s: the example does not show it: %s", c.CommandPath(), c.Example)
		}

		for _, sub := range c.Commands() {
			if sub.Name() != "help" && sub.Name() != "completion" {
				walk(sub)
			}
		}
	}

	walk(newRootCommand())
	if seen < 25 {
		t.Errorf("%d commands were looked at", seen)
	}
}

// TestCommands_PrintErrorsAsJSON: with --json an error is one JSON object.
func TestCommands_PrintErrorsAsJSON(t *testing.T) {
	for _, c := range []struct {
		args []string
		exit int
	}{
		{[]string{"keygen", "--json"}, root.ExitUsage},
		{[]string{"--json", "session", "show"}, root.ExitUsage},
		{[]string{"keygen", "--json", "--out", filepath.Join(t.TempDir(), "no", "such", "folder.key")}, root.ExitFailure},
	} {
		var out, errOut bytes.Buffer
		code := run(t.Context(), c.args, strings.NewReader(""), &out, &errOut)
		var e struct {
			Error string
			Exit  int
		}
		if err := json.Unmarshal(errOut.Bytes(), &e); err != nil || code != c.exit || e.Exit != c.exit || e.Error == "" || out.Len() != 0 {
			t.Errorf("bizra %v: exit code %d, output %q, error %q; want %d and only an error in JSON", c.args, code, out.String(), errOut.String(), c.exit)
		}
	}
}
