package commands

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/manual"
)

// TestHelpDocument compares the output of --help with a golden file. `make docs` builds the command reference from it.
func TestHelpDocument(t *testing.T) {
	root := newRootCommand("dev")
	var pages strings.Builder
	for _, cmd := range append([]*cobra.Command{root}, root.Commands()...) {
		line := cmd.CommandPath() + " --help"
		pages.WriteString("$ " + line + "\n")
		check.Equal(t, run(t.Context(), "dev", strings.Fields(line)[1:], &pages, io.Discard), exitOK)
		pages.WriteString("\n")
	}
	manual.CheckFile(t, "testdata/help.txt", pages.String())
}
