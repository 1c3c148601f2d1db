package main

import (
	"cmp"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/words"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

const invitationValid = 365 * 24 * time.Hour

func newFederationInviteCommand() *cobra.Command {
	c := &cobra.Command{Use: "invite --federation FILE --operator-key FILE (--out DIR | --node-key KEY)",
		Short: "Invite a node to a region as a member", Args: takes(),
		Long: `invite creates an invitation, which an operator signs. With it, a node can join the operator's region as a member. A member follows
the ledger, answers reads and forwards proofs, but does not vote.

With --out, invite also creates a key and a home for the new member. With --node-key, it only prints an invitation for a node that
has a key already. Save it as invitation.json in the home of that node.`,
		Example: `  bizra federation invite --federation demo/federation.json --operator-key demo/operators/eu.key --name eu-reader --out eu-reader
  bizra federation invite --federation demo/federation.json --operator-key demo/operators/eu.key --node-key 12D3KooW… > invitation.json`,
		RunE: runInvite}
	neededFlag(c, "federation", "the federation document", "name the federation document")
	c.Flags().String("operator-key", "", "key file of an operator of the region")
	c.Flags().String("out", "", "home to create for the new member; it must not exist")
	c.Flags().String("node-key", "", "peer ID or public key of a node that has a key already")
	c.Flags().String("name", "", "the new member's name (default: the name of the folder)")
	restrict(c, "valid", c.Flags().Duration("valid", invitationValid, "how long the invitation is valid"), "it must be above 0", atLeast[time.Duration](1))
	return c
}

func runInvite(cmd *cobra.Command, _ []string) error {
	operator, err := openKey(cmd, "operator-key", "name the key file of an operator of the region")
	if err != nil {
		return err
	}
	out, given := textFlag(cmd, "out"), textFlag(cmd, "node-key")
	if (out == "") == (given == "") {
		return usagef("give either --out, to create a home for a new member, or --node-key, for a node that has a key already")
	}
	valid := durationFlag(cmd, "valid")
	d, err := readDocument(textFlag(cmd, "federation"))
	if err != nil {
		return err
	}
	if out != "" {
		name := cmp.Or(textFlag(cmd, "name"), filepath.Base(out))
		inv, err := inviteNew(d, operator, out, name, valid)
		if err != nil {
			return err
		}
		expires := time.UnixMilli(inv.ExpiresMillis).UTC().Format(time.RFC3339)
		result := map[string]string{"home": out, "name": name, "region": inv.Region, "node_key": inv.Node.String(), "expires": expires}
		return showf(cmd, result, "%s: a member of region %s until %s\n\nStart it:         bizra node --home %s --join MULTIADDR-OF-ANY-NODE\nMake it a voter:  bizra voter add %s --node-key %v --operator-key FILE\n",
			out, inv.Region, expires, words.Shell(out), name, p2p.PeerID(inv.Node))
	}
	key, err := nodeKeyFlag(cmd)
	if err != nil {
		return err
	}
	inv, err := invite(d, operator, key, valid)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s\n", inv.Canonical())
	return err
}

// inviteNew creates a key and a home for a new member.
func inviteNew(d *federation.Document, operator pci.Signer, dir, name string, valid time.Duration) (p2p.Invitation, error) {
	key := newKey()
	inv, err := invite(d, operator, key.Public(), valid)
	if err != nil {
		return inv, err
	}
	who := home.Identity{Version: 1, Name: name, Region: inv.Region, Role: home.RoleMember}
	h := newHome{who, map[string]*pci.PrivateKey{home.FileNodeKey: key}, home.FileInvitation, append(inv.Canonical(), '\n')}
	return inv, fillNewDir(dir, func() error { return h.write(dir, d) })
}

// nodeKeyFlag returns the key in --node-key, which may be a peer ID.
func nodeKeyFlag(cmd *cobra.Command) (key federation.Key, err error) {
	id, err := p2p.ParseNode(textFlag(cmd, "node-key"))
	if err == nil {
		key, err = p2p.NodeKey(id)
	}
	if err != nil {
		return key, usagef("--node-key: %w", err)
	}
	return key, nil
}

// invite signs an invitation for a node to the operator's region.
func invite(d *federation.Document, operator pci.Signer, nodeKey federation.Key, valid time.Duration) (inv p2p.Invitation, err error) {
	for _, r := range d.Regions {
		if r.IsOperator(operator.Public()) {
			return p2p.SignInvitation(p2p.Invitation{Federation: d.Name, Region: r.Name, Node: nodeKey, Role: p2p.RoleMember, ExpiresMillis: time.Now().Add(valid).UnixMilli()}, operator)
		}
	}
	return inv, fmt.Errorf("--operator-key: %v is not an operator of any region in version %d of the document of %s: use the key of one that it lists, or the newest document, which is %s in the home of any node",
		federation.Key(operator.Public()), d.Version, d.Name, home.FileDocument)
}
