package commands

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// TestCommands_FollowConventions checks rules that every command must follow.
func TestCommands_FollowConventions(t *testing.T) {
	t.Parallel()
	var walk func(c *cobra.Command)
	walk = func(c *cobra.Command) {
		if c.Short == "" || c.Long == "" || c.RunE == nil || c.Args == nil || strings.HasSuffix(c.Short, ".") {
			t.Errorf("%s: Short (a phrase), Long, RunE and Args must be there", c.CommandPath())
		}
		if !strings.Contains(c.Example, c.CommandPath()) {
			t.Errorf("%s: the example does not show it: %s", c.CommandPath(), c.Example)
		}
		if c.Flags().Lookup("json") == nil {
			t.Errorf("%s: no --json", c.CommandPath())
		}

		for _, sub := range c.Commands() {
			if sub.Name() != "help" && sub.Name() != "completion" {
				walk(sub)
			}
		}
	}

	walk(newRootCommand("dev"))
}

func TestRun_SuggestsSizeThatFitsMemory(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--memory 2":                          "only 2 GiB is available.\nUse --nodes 3000, which fits",
		"--memory 2 --scenario tree":          "which fits",
		"--memory 1 --regions 149 --voters 5": "Use fewer nodes and regions",
	} {
		var errOut strings.Builder
		code := run(t.Context(), "dev", strings.Fields(args), io.Discard, &errOut)
		if code != exitFailure || !strings.Contains(errOut.String(), want) {
			t.Errorf("%s ended with %d and %q, want %d and %q", args, code, errOut.String(), exitFailure, want)
		}
	}
}

func TestRun_ReportsUnusableFiles(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing", "file")
	for _, args := range []string{"--nodes 20 --memory 8 --trace", "scale --html", "scale --data"} {
		var out, errOut strings.Builder
		code := run(t.Context(), "dev", append(strings.Fields(args), missing), &out, &errOut)
		if code != exitFailure || out.Len() > 0 || !strings.Contains(errOut.String(), "no such file") {
			t.Errorf("%s ended with %d, %q and %q, want only an error about the file", args, code, &out, &errOut)
		}
	}
}
