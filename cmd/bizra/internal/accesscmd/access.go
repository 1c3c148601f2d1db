// Package accesscmd implements the commands that grant and revoke access to a region: `bizra invite`, `bizra access`
// and `bizra token`.
package accesscmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// NewCmdAccess returns `bizra access`.
func NewCmdAccess() *cobra.Command {
	return cli.Group("access", "See who has access to a region, accept newcomers, and take access back",
		`Every invitation, member, laptop, login and token is an entry of the region's ledger. "bizra invite" and
"bizra token create" make them.`,
		`  bizra access list
  bizra access accept us
  bizra access revoke pods`,
		newCmdAccessList(), newCmdAccessAccept(), newCmdAccessRevoke())
}

type accessListOptions struct {
	target.Options

	all  bool
	role string
}

func newCmdAccessList() *cobra.Command {
	opts := &accessListOptions{}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List invitations, members, laptops, logins and tokens",
		Args:  cli.ExactArgs(),
		Long: `list shows who has access to the region or waits for it, who invited them, and until when. With --json,
it also shows their keys. "bizra agent list" shows agents that an operator registered by key.

An operator also sees the pending requests of nodes without an invitation, whichever voter has received them.

With --role models, it lists the tokens of this machine's model gateway, which are in no ledger.`,
		Example: `  bizra access list
  bizra access list --all --role laptop
  bizra access list --stale    # while the region has no leader`,
		RunE: opts.run,
	}

	opts.AddReadFlags(cmd)
	cmd.Flags().BoolVar(&opts.all, "all", false, "also list what is revoked, expired or used up")
	cmd.Flags().StringVar(&opts.role, "role", "", "list only this role")
	roles := append(roleWords(grant.KindInvitation), string(grant.Recovery), roleModels)
	option.Restrict(cmd, "role", &opts.role, "it must be one of "+strings.Join(roles, ", "),
		option.OneOf(append(roles, "")...))
	return cmd
}

// roleWords returns the roles of a kind of grant, for a flag.
func roleWords(kind grant.Kind) (words []string) {
	for _, role := range kind.Roles() {
		words = append(words, string(role))
	}
	return words
}

func (opts *accessListOptions) run(cmd *cobra.Command, _ []string) error {
	if opts.role == roleModels {
		return listGatewayTokens(cmd)
	}

	region, err := opts.Dial(cmd, target.ReadRetriesMax)
	if err != nil {
		return err
	}
	grants, err := region.Grants(cmd.Context())
	if err != nil {
		return err
	}

	listed := wire.Grants{Grants: []wire.Grant{}}
	for i := range grants {
		state := grant.State(grants[i].State)
		matters := state == grant.Active || state == grant.Pending || state == grant.Orphaned
		hasRole := opts.role == "" || opts.role == grants[i].Role
		if hasRole && (matters || opts.all) {
			listed.Grants = append(listed.Grants, grants[i])
		}
	}

	pending, err := pendingRequests(cmd.Context(), region, opts.role)
	if err != nil {
		return err
	}

	result := struct {
		wire.Grants
		*wire.AccessRequests
	}{listed, pending}
	return cli.Show(cmd, result, func(w io.Writer) {
		printGrants(w, listed.Grants)
		printRequests(w, pending)
	})
}

func printGrants(w io.Writer, grants []wire.Grant) {
	fmt.Fprintln(w, "NAME\tROLE\tINVITED BY\tSTATE\tSINCE\tUNTIL")
	for i := range grants {
		g := &grants[i]
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n",
			g.Name, g.Role, inviterOf(g), grantStateText(g), minuteText(g.Created),
			minuteText(cmp.Or(g.Revoked, g.Expires)))
	}
}

// inviterOf names the invitation that admitted a holder among others, or else the operator who answers for it.
func inviterOf(g *wire.Grant) string {
	if g.Invitation != "" && g.Invitation != g.Name && g.Label != g.Name {
		return g.Invitation
	}

	key, err := federation.ParseKey(g.Operator)
	if err != nil {
		return "-"
	}
	return outcome.OperatorID(key)
}

func grantStateText(g *wire.Grant) string {
	switch {
	case g.Kind == string(grant.KindInvitation) && g.State == string(grant.Active):
		return fmt.Sprintf("invitation, %d of %d", g.Uses, g.Max)
	case g.Kind != string(grant.KindKey):
		return g.Kind + ", " + g.State
	case g.State == string(grant.Pending) && g.Accepted:
		return "waiting, follows"
	default:
		return g.State
	}
}

// minuteText shortens a time of the API to local minutes. It returns "-" if there is none.
func minuteText(text string) string {
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return "-"
	}
	return at.Local().Format("2006-01-02 15:04")
}

type accessRevokeOptions struct {
	target.Options
	signing.OperatorOptions
}

func newCmdAccessRevoke() *cobra.Command {
	opts := &accessRevokeOptions{}
	cmd := &cobra.Command{
		Use:   "revoke NAME...",
		Short: "End invitations, members, laptops, logins and tokens",
		Args: func(_ *cobra.Command, names []string) error {
			if len(names) == 0 || len(names) > grant.BatchMax {
				return usage.Errorf("name 1 to %d of those that `bizra access list` shows", grant.BatchMax)
			}
			return nil
		},
		Long: `revoke ends access for good, on all connected nodes within seconds. An invitation ends with all that it
admitted, and a laptop with its agents and its approver. A revoked key never returns, but its holder can join with a new
one while it has a reusable invitation: revoke that too.

Voters, operators and regions that were accepted do not end with their invitation. "bizra region remove" removes a
voter. Revoking another operator's login or token needs as many operators as a change of the voters.

NAME may also be the id of a token of this machine's model gateway.`,
		Example: `  bizra access revoke ada-laptop grafana
  bizra access revoke pods    # and all that it admitted`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	return cmd
}

func (opts *accessRevokeOptions) run(cmd *cobra.Command, names []string) error {
	if slices.ContainsFunc(names, isGatewayToken) {
		return revokeGatewayTokens(cmd, names)
	}

	region, err := opts.Dial(cmd, target.ReadRetriesMax)
	if err != nil {
		return err
	}

	var grants []wire.Grant
	for _, name := range names {
		g, err := region.Grant(cmd.Context(), name)
		if err != nil {
			return target.IfNotFound(err, "nothing was revoked, because the region knows no %q: "+
				"`bizra access list` shows the names, `bizra region remove` removes a voter, "+
				"and `bizra agent revoke` ends a single agent", name)
		}
		grants = append(grants, *g)
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	receipt, err := operator.Revoke(cmd.Context(), grants...)
	if err != nil {
		return err
	}

	for i := range grants {
		noteWhatStays(cmd, &grants[i])
	}
	return signing.ShowReceipt(cmd, receipt, "revoked %s", strings.Join(names, ", "))
}

// noteWhatStays names the rights that the revocation of a grant does not end.
func noteWhatStays(cmd *cobra.Command, g *wire.Grant) {
	kind := grant.Kind(g.Kind)
	role := grant.Role(g.Role)

	switch {
	case kind == grant.KindInvitation && role.NeedsAcceptance() && g.Uses > 0:
		cli.Note(cmd, "each %s of %s that was accepted stays: `bizra access list --role %[1]s`", g.Role, g.Name)
	case kind == grant.KindKey && role == grant.Operator && grant.State(g.State) == grant.Active:
		cli.Note(cmd, "This ends only the login of %s. The operator key, and the access that it gave, stay until "+
			"`bizra federation propose --remove-operator %s`.", g.Name, g.Operator)
	}
}
