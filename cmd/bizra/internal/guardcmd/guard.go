package guardcmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/sidecar"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
)

// NewCmdGuard returns `bizra guard`.
func NewCmdGuard() *cobra.Command {
	var opts sidecar.Options
	var relays bool
	cmd := &cobra.Command{
		Use:    "guard",
		Hidden: true,
		Short:  "Evaluate and record tool calls for a parent process",
		Args:   cli.ExactArgs(),
		Long: `Evaluate and record tool calls, reading one JSON request per line from standard input and
writing responses to standard output. The SDKs start this process for you, and the bizra-guard
binary is equivalent.

The guard uses the configuration created by "bizra up". In a container, it joins a region with
$BIZRA_INVITATION. See docs/spec/guard-protocol.md for both setups and the protocol.`,
		Example: `  echo '{"id":1,"op":"begin","session":"s","call":"c","tool":"Bash","input":{"command":"rm -rf ~"}}' | bizra guard`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if relays {
				return sidecar.Relay(cmd.Context(), cmd.InOrStdin(), cmd.OutOrStdout())
			}
			return sidecar.Run(cmd.Context(), opts)
		},
	}

	addLocalFlag(cmd, &opts)
	cmd.Flags().BoolVar(&relays, "connect", false,
		"only relay HTTP requests to the region in $BIZRA_INVITATION, for SDKs that sign their own proofs")
	cmd.MarkFlagsMutuallyExclusive("local", "connect")
	return cmd
}

func addLocalFlag(cmd *cobra.Command, opts *sidecar.Options) {
	cmd.Flags().BoolVar(&opts.Local, "local", false,
		"if bizra is not set up on this machine, use the default rules and keep a local audit log")
}
