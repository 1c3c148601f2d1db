package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/storage/lake/cmd/bizra-lake/internal/root"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/manual"
)

// TestHelpDocument compares the output of --help with a golden file. `make docs` builds the command reference from it.
func TestHelpDocument(t *testing.T) {
	program := root.NewCmdRoot(version)
	var pages strings.Builder
	program.SetOut(&pages)
	for _, cmd := range append([]*cobra.Command{program}, program.Commands()...) {
		pages.WriteString("$ " + cmd.CommandPath() + " --help\n")
		check.NoError(t, cmd.Help())
		pages.WriteString("\n")
	}
	manual.CheckFile(t, "testdata/help.txt", pages.String())
}
