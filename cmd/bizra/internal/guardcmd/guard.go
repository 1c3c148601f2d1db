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
		Short:  "Judge and record the tool calls of a program, as its child process",
		Args:   cli.ExactArgs(),
		Long: `guard reads one JSON request a line from standard input, and answers on standard output. The SDKs start
it for you. It uses what "bizra up" has set up. In a container it joins a region with $BIZRA_INVITATION.
docs/reference/guard-protocol.md describes both, and the protocol. The program bizra-guard does the same.`,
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
		"only relay HTTP requests to the region of $BIZRA_INVITATION, for an SDK that signs its own proofs")
	cmd.MarkFlagsMutuallyExclusive("local", "connect")
	return cmd
}

func addLocalFlag(cmd *cobra.Command, opts *sidecar.Options) {
	cmd.Flags().BoolVar(&opts.Local, "local", false,
		"if bizra was never set up here, use the default rules and keep a local record")
}
