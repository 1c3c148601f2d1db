package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/cmd/bizra/internal/option"
)

func TestDurationsTakeDaysAndListsTakeCommas(t *testing.T) {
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

// TestOptionVocabulary checks the names in CONTRIBUTING.md: no option has a synonym, and options of one name have one
// type.
func TestOptionVocabulary(t *testing.T) {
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
