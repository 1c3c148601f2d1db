package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/node/daemon"
)

func newConfigCommand() *cobra.Command {
	return group("config", "Write and check the configuration file of a node",
		`A node takes each option from the command line, from an environment variable, or from a file, in this order.
The option --min-free is BIZRA_NODE_MIN_FREE in the environment and min-free in the file.`,
		`  bizra config example > node.yaml
  bizra config check node.yaml
  bizra node --config node.yaml`,
		&cobra.Command{
			Use:     "check FILE",
			Short:   "Check a configuration file",
			Args:    takes("the file"),
			Example: "  bizra config check /etc/bizra/node.yaml",
			RunE:    runConfigCheck,
		},
		&cobra.Command{
			Use:     "example",
			Short:   "Print a configuration file with all options",
			Args:    takes(),
			Example: "  bizra config example > node.yaml",
			RunE: func(cmd *cobra.Command, _ []string) error {
				_, err := io.WriteString(cmd.OutOrStdout(), daemon.Example())
				return err
			},
		})
}

func runConfigCheck(cmd *cobra.Command, args []string) error {
	given := daemonOptions(cmd)
	_ = given.Flags().Set("config", args[0]) // any text is valid
	o, err := given.Settle()
	if err != nil {
		return err
	}
	if err := o.Check(); err != nil {
		return fmt.Errorf("%s: %w", args[0], err)
	}
	return showf(cmd, map[string]any{"file": args[0], "valid": true}, "%s is valid\n", args[0])
}

// daemonOptions returns the default options of a node, whose remarks a command prints.
func daemonOptions(cmd *cobra.Command) *daemon.Options {
	o := daemon.NewOptions()
	o.Note = noter(cmd)
	return o
}
