package doctorcmd

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/doctor"
)

// checkNode checks a node on this machine, or the node in --node.
func (opts *doctorOptions) checkNode(cmd *cobra.Command, folders []string) ([]finding, error) {
	if len(folders) > 0 {
		return nil, usage.Errorf("%s: folders are for a check of agent CLIs, not for a check of a node", folders[0])
	}
	if opts.Nodes == nil && (option.Given(cmd, "config") || option.Given(cmd, "data-dir")) {
		given := daemonOptions(cmd)
		if option.Given(cmd, "config") {
			_ = given.Flags().Set("config", opts.config) // any text is valid
		}
		if option.Given(cmd, "data-dir") {
			_ = given.Flags().Set("data-dir", opts.home)
		}

		findings, err := doctor.CheckLocal(cmd.Context(), given)
		return locate(cmp.Or(opts.config, opts.home), findings...), err
	}

	nodes, err := opts.Targets()
	if err != nil {
		return nil, err
	}

	to, err := opts.Dial(cmd, target.NoRetries)
	if err != nil {
		return nil, err
	}
	return locate(nodes[0], doctor.CheckRunning(cmd.Context(), to)...), nil
}

// daemonOptions returns the default options of a node, whose remarks a command prints.
func daemonOptions(cmd *cobra.Command) *daemon.Options {
	o := daemon.NewOptions()
	o.Note = cli.Noter(cmd)
	return o
}
