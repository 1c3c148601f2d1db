package commands

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/manual"
)

func TestCLIDocument(t *testing.T) {
	manual.CheckPart(t, "../../../../docs/reference/commands.md", "bizra-sim", manual.Commands(newRootCommand("dev")))
}

// TestHelpDocument compares the output of --help with golden files. The generated reference omits what pflag adds.
func TestHelpDocument(t *testing.T) {
	root := newRootCommand("dev")
	for _, cmd := range append(root.Commands(), root) {
		args := strings.Fields(cmd.CommandPath() + " --help")[1:]
		var out strings.Builder
		check.Equal(t, run(t.Context(), "dev", args, &out, io.Discard), exitOK)
		manual.CheckFile(t, filepath.Join("testdata", "help", cmd.Name()+".txt"), out.String())
	}
}
