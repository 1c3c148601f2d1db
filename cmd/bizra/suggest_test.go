package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/pci"
)

// TestSuggestionsExist checks that each guess is no command, and that the commands and flags in all advice exist.
func TestSuggestionsExist(t *testing.T) {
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

// TestNodeVariable runs each command that has --node, as a user with hooks. $BIZRA_NODE must do what the flag does.
func TestNodeVariable(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("BIZRA_HOME", dir)
	must(homedir.Open(dir))
	key := filepath.Join(dir, "a.key")
	if err := must(pci.GenerateKey()).Save(key); err != nil {
		t.Fatal(err)
	}

	var asked atomic.Bool
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Store(true)
		w.WriteHeader(http.StatusBadRequest)
	}))
	defer node.Close()

	asks := func(variable string, args ...string) bool {
		t.Setenv("BIZRA_NODE", variable)
		asked.Store(false)
		var out strings.Builder
		run(t.Context(), args, strings.NewReader(""), &out, &out)
		return asked.Load()
	}

	seen := 0
	for todo := []*cobra.Command{newRootCommand()}; len(todo) > 0; todo = append(todo[1:], todo[0].Commands()...) {
		c := todo[0]
		if !target.UsesNode(c) || c.Name() == "ui" { // it serves until it is stopped, and chooses as status does
			continue
		}

		args := strings.Fields(c.CommandPath())[1:]
		if c.Args(c, nil) != nil {
			args = append(args, "1")
		}

		for _, name := range []string{"key", "operator-key"} {
			if c.Flag(name) != nil {
				args = append(args, "--"+name, key)
			}
		}

		if asks("", append(args, "--node", node.URL)...) {
			seen++
			if !asks(node.URL, args...) {
				t.Errorf("%s uses the node in --node, but not the one in $BIZRA_NODE", c.CommandPath())
			}
		}
	}

	if seen < 20 {
		t.Errorf("only %d commands reached the node", seen)
	}
}

// TestInstallersInTheDocs compares the table in docs/design/guard.md with the answers of `bizra check`.
func TestInstallersInTheDocs(t *testing.T) {
	t.Setenv("BIZRA_HOME", t.TempDir())
	rows := regexp.MustCompile("`(curl [^`]*)` \\| (asks|stops), by rule `(.*)`").FindAllStringSubmatch(string(must(os.ReadFile("../../docs/design/guard.md"))), -1)
	for _, row := range rows {
		var out strings.Builder
		run(t.Context(), []string{"check", strings.ReplaceAll(row[1], `\|`, "|")}, nil, &out, &out)
		if want := map[string]string{"asks": "held for approval", "stops": "denied"}[row[2]] + " by rule " + row[3]; !strings.Contains(out.String(), want) {
			t.Errorf("%s: want %q in\n%s", row[1], want, out.String())
		}
	}

	if len(rows) != 3 {
		t.Errorf("%d examples were found, want 3", len(rows))
	}
}
