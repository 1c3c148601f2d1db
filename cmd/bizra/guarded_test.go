package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/shell"
)

// TestAgentsRunOnlyListedCommands spells each command in several ways, and compares the guard's decision with the
// command that cobra finds.
func TestAgentsRunOnlyListedCommands(t *testing.T) {
	listed := strings.Split("agent list,agent show,bundle,check,constitution show,dev,doctor,"+
		"federation child list,federation show,hook flush,hook test,keygen,ledger audit,ledger watch,log,log show,"+
		"market epochs,market holders,market licenses,market show,models explain,models list,node,pattern list,"+
		"pattern show,replay,session list,session open,session show,session step,status,submit,verify,"+
		"version,help", ",")
	root, j := newRootCommand(), policy.NewEvaluator(settings.DefaultPolicy())
	allows := func(args []string) bool {
		call := guard.Call{
			Tool:  "Bash",
			Input: map[string]any{"command": "bizra " + shell.Quote(args...)},
			Dir:   "/home/ada/shop",
			Home:  "/home/ada",
		}
		return j.EvaluateAnonymous(call).Verdict == effect.Allow
	}

	pathOf := func(c *cobra.Command) []string { return strings.Fields(c.CommandPath())[1:] }
	denied := 0
	for todo := root.Commands(); len(todo) > 0; todo = slices.Concat(todo[1:], todo[0].Commands()) {
		path := pathOf(todo[0])
		if name := strings.Join(path, " "); slices.Contains(listed, name) && !allows(path) {
			t.Errorf("bizra %s is not allowed", name)
		}

		for _, filler := range [][]string{
			nil,
			{""},
			{"-"},
			{"--json"},
			{"--json", ""},
			{"--node", "status"},
			{"--node", ""},
			{"--node=x"},
			{"-x", "status"},
			{"-xy"},
		} {
			for at := range path {
				args := slices.Concat(path[:at], filler, path[at:])
				found, _, err := root.Find(args)
				if err != nil || found.HasSubCommands() || slices.Contains(listed, strings.Join(pathOf(found), " ")) {
					continue // a group only prints its help
				}
				denied++
				if allows(args) {
					t.Errorf("bizra %q is allowed, and runs %s", args, found.CommandPath())
				}
			}
		}
	}

	if denied < 100 {
		t.Errorf("only %d spellings were tried", denied)
	}
}
