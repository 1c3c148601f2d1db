package nodecmd

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/node/daemon"
)

// addConfigFlags lets the command of a node print or check a configuration, instead of running the node.
func addConfigFlags(cmd *cobra.Command, given *daemon.Options) {
	prints := cmd.Flags().Bool("print-config", false, "print an example configuration file with all settings, and exit")
	checks := cmd.Flags().Bool("check-config", false, "validate the flags and the --config file, and exit")
	cmd.MarkFlagsMutuallyExclusive("print-config", "check-config")

	start := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case *prints:
			_, err := io.WriteString(cmd.OutOrStdout(), daemon.Example())
			return err
		case *checks:
			return checkConfig(cmd, given)
		default:
			return start(cmd, args)
		}
	}
}

// checkConfig differs from `bizra doctor` in that it ignores the region. So a fault there does not prevent a reload.
func checkConfig(cmd *cobra.Command, given *daemon.Options) error {
	given.Note = cli.NoteFunc(cmd)
	settled, err := given.Resolve()
	if err != nil {
		return err
	}

	file := cmd.Flag("config").Value.String()
	what := cmp.Or(file, "the configuration")
	if err := settled.Check(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return cli.Showf(cmd, map[string]any{"file": file, "valid": true}, "%s is valid\n", what)
}
