package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/operate"
)

// voterOptions are shared by all changes of voters.
type voterOptions struct {
	clientOptions
	operatorOptions

	timeout time.Duration
}

func (opts *voterOptions) addVoterFlags(cmd *cobra.Command) *cobra.Command {
	opts.addNodeFlag(cmd)
	opts.addChangeFlags(cmd)
	cmd.Flags().DurationVar(&opts.timeout, "timeout", 5*time.Minute,
		"how long to wait for the change; a new voter must catch up first")
	restrict(cmd, "timeout", &opts.timeout, "it must be above 0", atLeast[time.Duration](1))
	return cmd
}

// newVoterOptions describe the node that becomes a voter.
type newVoterOptions struct {
	voterOptions

	address []string
	nodeKey string
}

func (opts *newVoterOptions) addNewVoterFlags(cmd *cobra.Command) *cobra.Command {
	neededFlag(cmd, &opts.nodeKey, "node-key",
		"the new voter's peer ID or public key; its own \"bizra status\" shows it",
		"give the new voter's peer ID, which its own `bizra status` shows")
	cmd.Flags().StringArrayVar(&opts.address, "address", nil,
		"multiaddr where the new voter can be reached; may be repeated")
	checkFirst(cmd, func() error {
		key, err := parseNodeKey(opts.nodeKey)
		if err == nil {
			_, err = parseAddresses(opts.address, key)
		}
		return err
	})
	return opts.addVoterFlags(cmd)
}

// newVoter reads the flags that [newVoterOptions.addNewVoterFlags] has checked.
func (opts *newVoterOptions) newVoter(name string) *operate.NewVoter {
	key := must(parseNodeKey(opts.nodeKey))
	return &operate.NewVoter{Name: name, Key: key, Addresses: must(parseAddresses(opts.address, key))}
}

func newVoterAddCommand() *cobra.Command {
	opts := &newVoterOptions{}
	return opts.addNewVoterFlags(&cobra.Command{
		Use:     "promote NAME --node-key KEY",
		Short:   "Make a member a voter",
		Args:    takes("a name for the voter"),
		Example: "  bizra region promote eu-4 --node-key 12D3KooW…",
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.changeVoters(cmd, operate.VoterChange{Joins: opts.newVoter(args[0])},
				"add "+args[0]+" as a voter", args[0]+" is a voter")
		},
	})
}

func newVoterRemoveCommand() *cobra.Command {
	opts := &voterOptions{}
	return opts.addVoterFlags(&cobra.Command{
		Use:     "remove VOTER",
		Short:   "Remove a voter, for good",
		Args:    takes("a voter"),
		Example: "  bizra region remove eu-2",
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.changeVoters(cmd, operate.VoterChange{Leaves: args[0]}, "remove voter "+args[0],
				"voter "+args[0]+" is removed")
		},
	})
}

type voterReplaceOptions struct {
	newVoterOptions

	name string
}

func newVoterReplaceCommand() *cobra.Command {
	opts := &voterReplaceOptions{}
	cmd := opts.addNewVoterFlags(&cobra.Command{
		Use:     "replace OLD --name NEW --node-key KEY",
		Short:   "Replace a voter with a new node",
		Args:    takes("the voter to replace"),
		Example: "  bizra region replace eu-2 --name eu-4 --node-key 12D3KooW…",
		RunE:    opts.run,
	})

	neededFlag(cmd, &opts.name, "name", "name of the new voter", "name the new voter")
	return cmd
}

func (opts *voterReplaceOptions) run(cmd *cobra.Command, args []string) error {
	// An unset variable gives an empty name, with which the command would only add a voter.
	if args[0] == "" {
		return usagef("name the voter to replace")
	}

	change := operate.VoterChange{Joins: opts.newVoter(opts.name), Leaves: args[0]}
	what := fmt.Sprintf("replace voter %s with %s", args[0], opts.name)
	result := fmt.Sprintf("%s replaces %s as a voter", opts.name, args[0])
	return opts.changeVoters(cmd, change, what, result)
}

func newVoterTransferCommand() *cobra.Command {
	opts := &voterOptions{}
	return opts.addVoterFlags(&cobra.Command{
		Use:     "transfer-leader VOTER",
		Short:   "Make a voter the leader",
		Args:    takes("a voter"),
		Example: "  bizra region transfer-leader eu-3",
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.changeVoters(cmd, operate.VoterChange{Leads: args[0]}, "hand leadership to "+args[0],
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
			return nil, usagef("--address %s is the address of another node: this one has the peer ID %v",
				text, p2p.PeerID(node))
		}
		addresses = append(addresses, p2p.FromHostPort(address))
	}

	if err := federation.CheckAddresses(addresses); err != nil {
		return nil, usagef("--address: %w", err)
	}
	return addresses, nil
}

// changeVoters signs and submits a change, and waits until the region's configuration shows it. what and result
// describe it before and after.
func (opts *voterOptions) changeVoters(cmd *cobra.Command, named operate.VoterChange, what, result string) error {
	region, err := opts.dial(cmd, readRetriesMax)
	if err != nil {
		return err
	}

	operator, err := opts.operator(cmd, region)
	if err != nil {
		return err
	}

	ctx, cancel := patiently(cmd, opts.timeout)
	defer cancel()

	status, err := region.Status(ctx)
	if err != nil {
		return err
	}

	change, err := operator.Resolve(named, status)
	if err != nil {
		return err
	}

	note(cmd, "1/2 submitting: %s", what)
	r, err := operator.Do(ctx, change.Action())
	if err != nil {
		return err
	}

	note(cmd, "2/2 recorded as entry %d; waiting for the voters to change", orZero(r.Index))
	if err := operator.Await(ctx, change); err != nil {
		return fmt.Errorf(
			"%s: the change is recorded but not complete: %w. The region completes it later; `bizra status` shows when",
			what, err)
	}
	if change.Leaves != "" {
		note(cmd, "Stop %s, and destroy its disk: it has the region's keys.", named.Leaves)
	}

	return done(cmd, r, "%s", result)
}

// parseNodeKey returns the key in --node-key, which may be a peer ID.
func parseNodeKey(text string) (key federation.Key, err error) {
	id, err := p2p.ParseNode(text)
	if err == nil {
		key, err = p2p.NodeKey(id)
	}
	if err != nil {
		return key, usagef("--node-key: %w", err)
	}
	return key, nil
}
