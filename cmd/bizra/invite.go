package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/admit"
	"github.com/bizra/bizra/node/bootstrap"
	"github.com/bizra/bizra/node/join"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/storage/userfile"
)

type federationInviteOptions struct {
	clientOptions
	operatorOptions

	address    string
	federation string
	out        string
	nodeKey    string
	name       string
	valid      time.Duration
}

func newFederationInviteCommand() *cobra.Command {
	opts := &federationInviteOptions{}
	cmd := &cobra.Command{
		Use:   "invite",
		Short: "Invite a node to a region as a member",
		Args:  takes(),
		Long: `invite prints one line to paste on a new machine. The line makes that machine a member of the region of
--node. A member follows the whole ledger, answers reads and forwards proofs, but does not vote. The line has a token,
which one node can use within an hour, and the digest of the federation document. Keep it secret until it is used.

Two other ways need --federation, and no running node. With --out, invite creates a key and a home for the new member.
With --node-key, it prints an invitation for a node that has a key already. Save it as invitation.json in the home of
that node.`,
		Example: `  bizra federation invite --operator-key demo/operators/eu.key
  bizra federation invite --federation demo/federation.json --operator-key demo/operators/eu.key --name eu-reader \
      --out eu-reader
  bizra federation invite --federation demo/federation.json --operator-key demo/operators/eu.key \
      --node-key 12D3KooW… > invitation.json`,
		RunE: opts.run,
	}

	opts.addNodeFlag(cmd)
	opts.addOperatorFlags(cmd)
	cmd.Flags().StringVar(&opts.address, "address", "",
		"multiaddr with /p2p/ID at which the new machine reaches the region (default: the first one of --node)")
	cmd.Flags().StringVar(&opts.federation, "federation", "",
		"the federation document; without --out and --node-key, the node must have the same")
	cmd.Flags().StringVar(&opts.out, "out", "", "home to create for the new member; it must be empty or missing")
	cmd.Flags().StringVar(&opts.nodeKey, "node-key", "", "peer ID or public key of a node that has a key already")
	cmd.Flags().StringVar(&opts.name, "name", "", "the new member's name, with --out (default: the name of the folder)")
	cmd.Flags().DurationVar(&opts.valid, "valid", admit.MembershipDefault, "how long the node may be a member")
	restrict(cmd, "valid", &opts.valid, "it must be above 0", atLeast[time.Duration](1))
	return cmd
}

func (opts *federationInviteOptions) run(cmd *cobra.Command, _ []string) error {
	operator, err := openKey("operator-key", opts.operatorKey, "name the key file of an operator of the region")
	if err != nil {
		return err
	}

	if opts.out == "" && opts.nodeKey == "" {
		return opts.inviteWithToken(cmd, operator)
	}
	if opts.out != "" && opts.nodeKey != "" {
		return usagef(
			"give either --out, to create a home for a new member, or --node-key, for a node that has a key already")
	}

	if err := need("federation", opts.federation, "name the federation document"); err != nil {
		return err
	}

	doc, err := userfile.ReadDocument(opts.federation)
	if err != nil {
		return err
	}
	if opts.out != "" {
		return opts.createHome(cmd, doc, operator)
	}

	key, err := parseNodeKey(opts.nodeKey)
	if err != nil {
		return err
	}

	inv, err := bootstrap.Invite(doc, operator, key, opts.valid)
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s\n", inv.Canonical())
	return err
}

// createHome makes the home of a new member in --out, with its key and its invitation.
func (opts *federationInviteOptions) createHome(
	cmd *cobra.Command, doc *federation.Document, operator pci.Signer,
) error {
	name := cmp.Or(opts.name, bootstrap.FolderName(opts.out))
	inv, err := bootstrap.NewMember(doc, operator, opts.out, name, opts.valid)
	if err != nil {
		return err
	}

	expires := time.UnixMilli(inv.ExpiresMillis).UTC().Format(time.RFC3339)
	result := map[string]string{
		"home":     opts.out,
		"name":     name,
		"region":   inv.Region,
		"node_key": inv.Node.String(),
		"expires":  expires,
	}

	return showf(cmd, result,
		"%s: a member of region %s until %s\n\nStart it:         bizra node --data-dir %s --join %s\n"+
			"Make it a voter:  bizra region promote %s --node-key %v --operator-key %s\n",
		opts.out, inv.Region, expires, format.Shell(opts.out), voterAddress(doc, inv.Region), name,
		p2p.PeerID(inv.Node),
		format.Shell(opts.operatorKey))
}

// inviteWithToken announces a new join token in the ledger, and prints the command that uses it.
func (opts *federationInviteOptions) inviteWithToken(cmd *cobra.Command, operator pci.Signer) error {
	if opts.name != "" {
		return usagef("--name needs --out: a node that joins with a token names itself")
	}

	address := opts.address
	if _, err := p2p.ParseAddress(address); address != "" && err != nil {
		return usagef("--address: %w", err)
	}

	region, err := opts.dialChecked(cmd)
	if err != nil {
		return err
	}

	status, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}
	if address == "" && len(status.Addresses) == 0 {
		return fmt.Errorf("node %s does not listen for other nodes: name another node of the region with --node",
			status.Node)
	}
	if address == "" {
		address = status.Addresses[0]
	}

	doc, _, err := operate.InForce(cmd.Context(), region)
	if err != nil {
		return err
	}

	digest := fmt.Sprintf("%x", doc.Digest())
	if opts.federation != "" {
		own, err := userfile.ReadDocument(opts.federation)
		if err != nil {
			return err
		}
		if own.Digest() != doc.Digest() {
			return fmt.Errorf("node %s has version %d of the document of %s, and %s is another one: "+
				"name a node of that federation with --node, or the newest document",
				status.Node, doc.Version, doc.Name, opts.federation)
		}
	}

	token := newKey()
	until := time.Now().Add(opts.valid)
	invitation := operate.InviteMember(token.Public(), doc, until)
	if _, err := invitation.Submit(cmd.Context(), region, client.Operator(operator)); err != nil {
		return err
	}

	line := fmt.Sprintf("bizra node --join %s --join-token %s --pin %s",
		format.Shell(address), join.FormatToken(token), digest)
	if !asJSON(cmd) {
		note(cmd, "Paste this on the new machine within an hour. It makes one node a member of region %s, until %s.",
			status.Region, until.Format(time.DateOnly))
		if p2p.OnLoopback([]string{address}) {
			note(cmd, "The address works only on the machine of node %s; --address names another one.", status.Node)
		}
	}

	result := map[string]string{
		"command": line,
		"address": address,
		"token":   join.FormatToken(token),
		"digest":  digest,
		"region":  status.Region,
	}
	return showf(cmd, result, "%s\n", line)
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
