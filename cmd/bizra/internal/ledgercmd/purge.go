package ledgercmd

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type purgeOptions struct {
	target.Options
	yes bool
}

func newCmdPurge() *cobra.Command {
	opts := &purgeOptions{}
	cmd := &cobra.Command{
		Use:   "purge REGION",
		Short: "Delete a node's set-aside copies of a region's ledger",
		Args:  cli.ExactArgs("REGION"),
		Long: `Immediately delete the set-aside copies of a region's ledger from one running node. This requires the
operator role, and does not affect ledgers that the node is still following.

A node sets a copy aside when the region leaves or starts a new generation, when the copy is corrupt or
forked, or when state sync replaces it. The copy counts against that region's disk quota until the
node's retention period expires. Run "bizra status" to list these copies.

A set-aside copy may be the only remaining copy of its entries. To keep those entries, back up the
set-aside directory in the node's data directory before you run this command.`,
		Example: `  bizra ledger purge us
  bizra ledger purge us --node unix:///var/lib/bizra/api.sock --yes`,
		RunE: opts.OnNode(opts.purge),
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

func (opts *purgeOptions) purge(cmd *cobra.Command, node *client.Client, args []string) error {
	region := args[0]
	status, err := node.Status(cmd.Context())
	if err != nil {
		return err
	}

	at := slices.IndexFunc(status.SetAside, func(aside wire.SetAside) bool { return aside.Region == region })
	if at < 0 {
		return fmt.Errorf("node %s has no set-aside copies of region %q: run `bizra status`, or specify another node "+
			"with --node", terminal.Escape(status.Node), region)
	}

	agreed, err := cli.Preview(cmd, opts.yes, "Delete it?", "This permanently deletes %s on node %s.",
		terminal.Escape(describe.SetAside(status.SetAside[at])), terminal.Escape(status.Node))
	if !agreed {
		return err
	}

	deleted, err := node.Purge(cmd.Context(), status.PeerID, region)
	if err != nil {
		return err
	}
	return cli.Showf(cmd, deleted, "deleted %s on node %s\n",
		terminal.Escape(describe.SetAside(*deleted)), terminal.Escape(status.Node))
}
