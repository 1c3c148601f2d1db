package regioncmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/operate"
)

func newCmdTransferLeader() *cobra.Command {
	opts := &signing.VoterOptions{}
	return opts.AddVoterFlags(&cobra.Command{
		Use:     "transfer-leader VOTER",
		Short:   "Make a voter the leader",
		Args:    cli.ExactArgs("a voter"),
		Example: "  bizra region transfer-leader eu-3",
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.ChangeVoters(cmd, operate.VoterChange{Leads: args[0]}, "hand leadership to "+args[0],
				args[0]+" leads")
		},
	})
}

// parseAddresses returns the addresses in --address as a document has them, without /p2p. They may end with the node's
// peer ID, as bizra prints them.
func parseAddresses(given []string, node federation.Key) ([]string, error) {
	addresses := []string{}
	for _, text := range given {
		address, id, whole := strings.Cut(text, "/p2p/")
		if whole && id != p2p.PeerID(node).String() {
			return nil, usage.Errorf("--address %s is the address of another node: this one has the peer ID %v",
				text, p2p.PeerID(node))
		}
		addresses = append(addresses, p2p.FromHostPort(address))
	}

	if err := federation.CheckAddresses(addresses); err != nil {
		return nil, usage.Errorf("--address: %w", err)
	}
	return addresses, nil
}
