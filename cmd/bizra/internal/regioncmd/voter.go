package regioncmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/sdk/go/operate"
)

func newCmdTransferLeader() *cobra.Command {
	opts := &signing.VoterOptions{}
	return opts.AddVoterFlags(&cobra.Command{
		Use:     "transfer-leader VOTER",
		Short:   "Transfer leadership to a voter",
		Args:    cli.ExactArgs("a voter"),
		Example: "  bizra region transfer-leader eu-3",
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.ChangeVoters(cmd, operate.VoterChange{Leads: args[0]}, "transfer leadership to "+args[0],
				args[0]+" is now the leader")
		},
	})
}
