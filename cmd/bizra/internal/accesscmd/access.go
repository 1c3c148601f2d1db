// Package accesscmd implements the commands that grant and revoke access to a region: `bizra invite` and
// `bizra access`.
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
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// NewCmdAccess returns `bizra access`.
func NewCmdAccess() *cobra.Command {
	return cli.Group("access", "Manage access to a region",
		`List, grant and revoke access to a region. Every invitation, node, workstation, agent, approver,
login and token is recorded as a grant in the region's ledger, along with its role and the operator
who issued it. Create grants with "bizra invite", "bizra access register" or "bizra access token".`,
		`  bizra access list
  bizra access accept us
  bizra access revoke pods`,
		newCmdAccessList(), newCmdAccessAccept(), newCmdAccessRegister(), newCmdAccessToken(), newCmdAccessRevoke())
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
		Short: "List access grants and pending requests",
		Args:  cli.ExactArgs(),
		Long: `List active and pending grants, with their issuer and expiration time. Use --json to include
public keys. If open registration is enabled, self-registered agents have no grant; use
"bizra agent list" to see them.

Operators also see pending requests from uninvited nodes, regardless of which voter received them.

Use --role models to list this machine's model gateway tokens, which are not stored in a ledger.`,
		Example: `  bizra access list
  bizra access list --all --role workstation
  bizra access list --stale    # while the region has no leader`,
		RunE: opts.run,
	}

	opts.AddReadFlags(cmd)
	cmd.Flags().BoolVar(&opts.all, "all", false, "include revoked, expired and used grants")
	cmd.Flags().StringVar(&opts.role, "role", "", "only list grants with this role")
	roles := append(roleNames(grant.KindInvitation), string(grant.Recovery), roleModels)
	option.Restrict(cmd, "role", &opts.role, "must be one of "+strings.Join(roles, ", "),
		option.OneOf(append(roles, "")...))
	return cmd
}

// roleNames returns the roles of a kind of grant, for a flag.
func roleNames(kind grant.Kind) (words []string) {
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
	all, err := region.GrantList(cmd.Context())
	if err != nil {
		return err
	}

	listed := wire.Grants{Grants: []wire.Grant{}, AsOf: all.AsOf}
	for i := range all.Grants {
		g := &all.Grants[i]
		hasRole := opts.role == "" || opts.role == g.Role
		if hasRole && (isCurrent(g) || opts.all) {
			listed.Grants = append(listed.Grants, *g)
		}
	}

	pending, err := fetchPendingRequests(cmd.Context(), region, opts.role)
	if err != nil {
		return err
	}

	var ungranted []string
	if opts.role == "" || opts.role == string(grant.Voter) {
		status, err := region.Status(cmd.Context())
		if err != nil {
			return err
		}
		ungranted = votersWithoutGrant(status, all.Grants)
	}

	result := struct {
		wire.Grants
		*wire.AccessRequests
	}{listed, pending}
	return cli.Show(cmd, result, func(w io.Writer) {
		printGrants(w, listed.Grants)
		if len(ungranted) > 0 {
			fmt.Fprintf(w, "\nVoters without a grant (such as the initial voters): %s.\n", listNames(ungranted))
		}
		printRequests(w, pending)
	})
}

// votersWithoutGrant returns the names of the voters that no invitation has admitted.
func votersWithoutGrant(status *wire.Status, grants []wire.Grant) (names []string) {
	for i := range status.Voters {
		voter := &status.Voters[i]
		if !slices.ContainsFunc(grants, func(g wire.Grant) bool { return g.Key == voter.NodeKey }) {
			names = append(names, voter.Name)
		}
	}
	return names
}

// isCurrent reports whether a grant is active or pending.
func isCurrent(g *wire.Grant) bool {
	return g.State == string(grant.Active) || g.State == string(grant.Pending)
}

func printGrants(w io.Writer, grants []wire.Grant) {
	fmt.Fprintln(w, "NAME\tROLE\tISSUED BY\tSTATE\tFINGERPRINT\tSINCE\tUNTIL")
	for i := range grants {
		g := &grants[i]
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			g.Name, g.Role, issuerOf(g), grantStateText(g), fingerprintText(g), minuteText(g.Created),
			minuteText(cmp.Or(g.Revoked, g.Expires)))
	}
}

// issuerOf names the operator who is responsible for a grant.
func issuerOf(g *wire.Grant) string {
	key, err := federation.ParseKey(g.Operator)
	if err != nil {
		return "-"
	}
	return outcome.OperatorID(key)
}

// fingerprintText returns the fingerprint of a key, and "-" for an invitation or a token.
func fingerprintText(g *wire.Grant) string {
	keys, err := operate.KeysOf(g)
	if err != nil || g.Kind != string(grant.KindKey) {
		return "-"
	}
	return connect.FingerprintOf(keys)
}

func grantStateText(g *wire.Grant) string {
	switch {
	case g.Reusable && g.State == string(grant.Active):
		return "invitation, " + format.Count(g.Uses, "lease", "leases")
	case g.Kind == string(grant.KindInvitation) && g.State == string(grant.Active):
		return fmt.Sprintf("invitation, %d of %d", g.Uses, g.Max)
	case g.Kind != string(grant.KindKey):
		return g.Kind + ", " + g.State
	case g.State == string(grant.Pending) && g.Accepted:
		return "waiting, replicating"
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
