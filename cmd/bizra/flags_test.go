package main

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/pci"
)

func TestFlags_ParseDaysAndCommaLists(t *testing.T) {
	node, _, _ := newRootCommand().Find([]string{"node"})
	if err := node.ParseFlags([]string{"--anchor-interval=2d", "--join=a,b", "--join=c", "--parent=d,e", "--listen=", "--oidc-role=reader=dn=a,b"}); err != nil {
		t.Fatal(err)
	}
	if got := must(node.Flags().GetDuration("anchor-interval")); got != 48*time.Hour {
		t.Errorf("2d is %v, want 48h", got)
	}

	for name, want := range map[string][]string{
		"join":      {"a", "b", "c"},
		"parent":    {"d", "e"},
		"listen":    {""},
		"oidc-role": {"reader=dn=a,b"},
	} {
		if got := option.Values(node.Flag(name)); !slices.Equal(got, want) {
			t.Errorf("--%s is %q, want %q", name, got, want)
		}
	}
}

// TestFlags_UseConsistentNamesAndTypes checks the names in docs/design/changing.md: no option has a synonym, and options of one
// name have one type.
func TestFlags_UseConsistentNamesAndTypes(t *testing.T) {
	synonyms := map[string]string{
		"out":        "output",
		"limit":      "count last",
		"timeout":    "wait-timeout within deadline",
		"every":      "interval",
		"yes":        "force",
		"node":       "server endpoint",
		"pin":        "fingerprint",
		"federation": "document",
		"valid":      "ttl expires",
	}

	first := map[string]*cobra.Command{}
	for todo := []*cobra.Command{newRootCommand()}; len(todo) > 0; todo = append(todo[1:], todo[0].Commands()...) {
		c := todo[0]
		c.Flags().VisitAll(func(f *pflag.Flag) {
			for name, others := range synonyms {
				if slices.Contains(strings.Fields(others), f.Name) {
					t.Errorf("`%s` has --%s: other commands call that --%s", c.CommandPath(), f.Name, name)
				}
			}
			if f.Name == "key" && !strings.Contains(f.Usage, "agent") {
				t.Errorf("--key of `%s` is not an agent's key: call it --operator-key or --approver-key", c.CommandPath())
			}
			switch other := first[f.Name]; {
			case other == nil:
				first[f.Name] = c
			case other.Flag(f.Name).Value.Type() != f.Value.Type():
				t.Errorf("--%s has one type in `%s` and another in `%s`: give one of them another name",
					f.Name, other.CommandPath(), c.CommandPath())
			}
		})
	}

	for name := range synonyms {
		if first[name] == nil {
			t.Errorf("no command has --%s", name)
		}
	}
}

// TestFlags_NodeVariableMatchesNodeFlag runs each command that has --node, as a user with hooks. $BIZRA_NODE must do
// what the flag does.
func TestFlags_NodeVariableMatchesNodeFlag(t *testing.T) {
	dir := useEmptyHome(t)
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

// An unset variable in a script must not switch a check off.
func TestFlags_RejectEmptyTrustOptions(t *testing.T) {
	tried := 0
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		for _, name := range []string{"federation", "digest", "pin"} {
			if c.Flags().Lookup(name) == nil {
				continue
			}

			for _, other := range []string{"federation", "digest", "pin", "data-dir", "out"} { // some are needed
				if c.Flags().Lookup(other) != nil {
					_ = c.Flags().Set(other, "x") // these are string flags
				}
			}

			_ = c.Flags().Set(name, "")
			if err := c.PreRunE(c, nil); root.ExitCode(err) != root.ExitUsage || !strings.Contains(err.Error(), "--"+name) {
				t.Errorf(`%s --%s "": got %v, want a usage error that names the flag`, c.CommandPath(), name, err)
			}

			tried++
		}
		for _, below := range c.Commands() {
			visit(below)
		}
	}

	visit(newRootCommand())
	if tried < 8 {
		t.Errorf("only %d options were tried", tried)
	}
}
