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
		Short: "Delete the copies of a region's ledger that a node has set aside",
		Args:  cli.ExactArgs("REGION"),
		Long: `A node sets a copy of a ledger aside when it no longer follows it: the region has left or begun a new
generation, the copy was damaged or forked, or state sync has replaced it. The copy expires under the node's own
retention period, and counts against that region's disk quota until then. "bizra status" lists such copies.

purge deletes them now, on one running node. It needs the role operator, and leaves the ledgers that the node follows.
A copy may be the last one of its entries. To save it, first copy it from set-aside in the node's data directory.`,
		Example: `  bizra ledger purge us
  bizra ledger purge us --node unix:///var/lib/bizra/api.sock --yes`,
		RunE: opts.OnNode(opts.purge),
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "delete without asking")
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
		return fmt.Errorf("node %s has set nothing of region %q aside: see `bizra status`, or name another node "+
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
