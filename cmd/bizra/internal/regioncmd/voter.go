package regioncmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/operate"
)

// newVoterOptions describe the node that becomes a voter.
type newVoterOptions struct {
	signing.VoterOptions

	address []string
	nodeKey string
}

func (opts *newVoterOptions) addNewVoterFlags(cmd *cobra.Command) *cobra.Command {
	option.AddRequired(cmd, &opts.nodeKey, "node-key",
		"the new voter's peer ID or public key; its own \"bizra status\" shows it",
		"give the new voter's peer ID, which its own `bizra status` shows")
	cmd.Flags().StringArrayVar(&opts.address, "address", nil,
		"multiaddr where the new voter can be reached; may be repeated")
	option.AddCheck(cmd, func() error {
		key, err := parseNodeKey(opts.nodeKey)
		if err == nil {
			_, err = parseAddresses(opts.address, key)
		}
		return err
	})
	return opts.AddVoterFlags(cmd)
}

// newVoter reads the flags that [newVoterOptions.addNewVoterFlags] has checked.
func (opts *newVoterOptions) newVoter(name string) *operate.NewVoter {
	key := cli.Must(parseNodeKey(opts.nodeKey))
	return &operate.NewVoter{Name: name, Key: key, Addresses: cli.Must(parseAddresses(opts.address, key))}
}

func newCmdPromote() *cobra.Command {
	opts := &newVoterOptions{}
	return opts.addNewVoterFlags(&cobra.Command{
		Use:     "promote NAME --node-key KEY",
		Short:   "Make a member a voter",
		Args:    cli.ExactArgs("a name for the voter"),
		Example: "  bizra region promote eu-4 --node-key 12D3KooW…",
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.ChangeVoters(cmd, operate.VoterChange{Joins: opts.newVoter(args[0])},
				"add "+args[0]+" as a voter", args[0]+" is a voter")
		},
	})
}

func newCmdRemove() *cobra.Command {
	opts := &signing.VoterOptions{}
	return opts.AddVoterFlags(&cobra.Command{
		Use:     "remove VOTER",
		Short:   "Remove a voter, for good",
		Args:    cli.ExactArgs("a voter"),
		Example: "  bizra region remove eu-2",
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.ChangeVoters(cmd, operate.VoterChange{Leaves: args[0]}, "remove voter "+args[0],
				"voter "+args[0]+" is removed")
		},
	})
}

type voterReplaceOptions struct {
	newVoterOptions

	name string
}

func newCmdReplace() *cobra.Command {
	opts := &voterReplaceOptions{}
	cmd := opts.addNewVoterFlags(&cobra.Command{
		Use:     "replace OLD --name NEW --node-key KEY",
		Short:   "Replace a voter with a new node",
		Args:    cli.ExactArgs("the voter to replace"),
		Example: "  bizra region replace eu-2 --name eu-4 --node-key 12D3KooW…",
		RunE:    opts.run,
	})

	option.AddRequired(cmd, &opts.name, "name", "name of the new voter", "name the new voter")
	return cmd
}

func (opts *voterReplaceOptions) run(cmd *cobra.Command, args []string) error {
	// An unset variable gives an empty name, with which the command would only add a voter.
	if args[0] == "" {
		return usage.Errorf("name the voter to replace")
	}

	change := operate.VoterChange{Joins: opts.newVoter(opts.name), Leaves: args[0]}
	what := fmt.Sprintf("replace voter %s with %s", args[0], opts.name)
	result := fmt.Sprintf("%s replaces %s as a voter", opts.name, args[0])
	return opts.ChangeVoters(cmd, change, what, result)
}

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

// parseNodeKey returns the key in --node-key, which may be a peer ID.
func parseNodeKey(text string) (key federation.Key, err error) {
	id, err := p2p.ParseNode(text)
	if err == nil {
		key, err = p2p.NodeKey(id)
	}
	if err != nil {
		return key, usage.Errorf("--node-key: %w", err)
	}
	return key, nil
}
