package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/service/install"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/userdir"
)

type joinOptions struct {
	leave bool
	name  string
	yes   bool
	pin   string
}

func newJoinCommand() *cobra.Command {
	opts := &joinOptions{}
	cmd := &cobra.Command{
		Use:   "join MULTIADDR",
		Short: "Send the records of your agents to a team's region",
		Long: `join sends new records to a team's region. MULTIADDR is the address of any node of that region. Your
agents get new keys for it. An operator of the region registers them once, with a command that join prints. Until
then, their calls are denied.

This machine's own ledger is closed: its sessions end, and nothing is added to it. "bizra log" still shows what it
holds, and "bizra ledger audit --data-dir ~/.bizra/region" checks it. A laptop does not vote, and keeps no copy of the region's
ledger.

This machine finds all voters of the region, and believes only nodes that the region's operators have made voters. If
it reaches none of them any more, run the command again with a new address. Your keys and the waiting records stay.

The region's constitution replaces your own rules. If you have rules that it does not have, the command lists them and
asks you first.

"bizra join" without an address shows the region and, if it is still needed, the operator's command. "bizra join
--leave" goes back to the ledger of this machine, with your own rules. It asks first if records still wait for the
team.`,
		Example: `  bizra join /dns4/eu1.example.org/tcp/4420/p2p/12D3KooW…
  bizra join
  bizra join --name ada-vm2    # if another machine of the region has the same name
  bizra join --leave`,
		Args: opts.checkArgs,
		RunE: opts.run,
	}

	cmd.Flags().BoolVar(&opts.leave, "leave", false, "go back to the ledger of this machine")
	cmd.Flags().StringVar(&opts.name, "name", "",
		"new name of this machine, with which the agent_ids of its agents begin: a-z, 0-9 and '-'")
	cmd.Flags().BoolVar(&opts.yes, "yes", false,
		"do not ask about rules that end, or about waiting records that go to another ledger")
	addPinFlag(cmd, &opts.pin)
	return cmd
}

func (opts *joinOptions) checkArgs(cmd *cobra.Command, args []string) error {
	joins := len(args) > 0 || isGiven(cmd, "name")
	if len(args) > 1 || (opts.leave && joins) {
		return usagef("%s takes one multiaddr, or --leave", cmd.CommandPath())
	}
	return nil
}

func (opts *joinOptions) run(cmd *cobra.Command, args []string) error {
	dir, err := userdir.FindToChange()
	if err != nil {
		return err
	}

	o := install.JoinOptions{Address: strings.Join(args, ""), Name: opts.name}
	if !dir.HasRegion() {
		return fmt.Errorf("your agents are not guarded yet: run `bizra up` first\n"+
			"To run a node in the peer network instead, use `bizra node --join %s`",
			format.Shell(cmp.Or(o.Address, "MULTIADDR")))
	}
	if opts.leave {
		unsent, left, err := install.Leave(cmd.Context(), installFor(cmd, dir, opts.yes))
		if !left {
			return err
		}
		result := map[string]any{"region": userdir.LocalRegion, "unsent": unsent}
		return showf(cmd, result, "new records are kept by this machine again: committed, not attested\n")
	}

	if o.Pin, err = parsePin(opts.pin); err != nil {
		return err
	}

	m, err := install.Join(cmd.Context(), installFor(cmd, dir, opts.yes), o)
	if m == nil {
		return err
	}
	return showMembership(cmd, m)
}

// showMembership prints where records go. If the region does not know all agents of this machine, it also prints what
// an operator must do.
func showMembership(cmd *cobra.Command, membership *install.Membership) error {
	name := membership.Region + " of " + membership.Federation
	when := ", but an operator there must register a key:"
	until := "you cannot approve calls"
	switch {
	case membership.Silent:
		return showf(cmd, membership,
			"new records wait for region %s, which cannot say whether it knows your agents: %s\n",
			name, visible(membership.Problem))
	case len(membership.Unregistered) == 0:
		return showf(cmd, membership, "new records go to region %s\n%s", name, teamLogHelp)
	case membership.Waits == install.AllRecordsWait:
		when = " once an operator there has registered your agents:"
		until = "bizra denies your agents' calls, because it could not record them. `bizra join --leave` goes back"
	case membership.Waits == install.SomeRecordsWait:
		when = ", but an operator there must register more agents:"
		until = "bizra denies the calls of these agents, because it could not record them"
	}

	return showf(cmd, membership, `new records go to region %s%s

  bizra agent register --node URL --operator-key FILE --owner %s \
    %s

URL is a server of that region, %s on the server itself. FILE is the operator's key.
If the server requires tokens, the operator first sets %s to one with the role operator.
Until then, %s.
%s`,
		name, when, cmp.Or(settings.UserName(), "OWNER"), strings.Join(membership.Unregistered, " \\\n    "),
		nodeDefault, tokenVariable, until, teamLogHelp)
}

const teamLogHelp = `
To see the calls of the whole team, ask an operator for a server's URL and a token with the role reader:

  BIZRA_TOKEN=TOKEN bizra log --node URL
`
