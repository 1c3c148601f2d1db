package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// namesShownMax is the most names in one line of a preview.
const namesShownMax = 20

type accessRevokeOptions struct {
	signing.VoterOptions

	reason string
	yes    bool
}

func newCmdAccessRevoke() *cobra.Command {
	opts := &accessRevokeOptions{}
	cmd := opts.AddVoterFlags(&cobra.Command{
		Use:   "revoke NAME...",
		Short: "Revoke access",
		Args: func(_ *cobra.Command, names []string) error {
			if len(names) == 0 || len(names) > grant.BatchMax || slices.Contains(names, "") {
				return usage.Errorf("specify 1 to %d names from `bizra access list`", grant.BatchMax)
			}
			return nil
		},
		Long: `Revoke access permanently. The command shows what will be revoked and prompts for
confirmation. The change reaches all connected nodes within seconds.

Revoking an invitation also revokes everything that joined with it, and revoking a workstation also
revokes its agents and approver. A revoked key can never be used again. However, anyone who still
has a reusable invitation can rejoin with a new key, so revoke the invitation too.

NAME can be a name from "bizra access list", a voter from "bizra status", an agent from
"bizra agent list", the public key of a grant or voter, or the ID of a local model gateway token.

Revoke voters one at a time. The command waits until the voter has been removed. Revoking a voter,
or another operator's login or token, requires as many operator signatures as a rule change.
Accepted voters, operators and regions are not revoked with their invitation. To remove an operator
or a region, use "bizra federation propose".`,
		Example: `  bizra access revoke ada-workstation grafana
  bizra access revoke pods    # also revokes everything that joined with it
  bizra access revoke pods.previous    # only the old code of a rotated invitation
  bizra access revoke builder --reason 'key lost' --yes
  bizra access revoke eu-2    # a voter`,
		RunE: opts.run,
	})

	cmd.Flags().StringVar(&opts.reason, "reason", "", "reason for the revocation (not supported for voters)")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

// subject is what a name stands for. Exactly one field is set.
type subject struct {
	voter *wire.VoterStatus
	grant *wire.Grant
	agent *wire.Agent // its id is not the name of a grant, such as that of an agent that registered itself
}

func (opts *accessRevokeOptions) run(cmd *cobra.Command, names []string) error {
	if slices.ContainsFunc(names, isGatewayToken) {
		return opts.revokeGatewayTokens(cmd, names)
	}

	region, err := opts.Dial(cmd, target.ReadRetriesMax)
	if err != nil {
		return err
	}
	status, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}

	var grants []wire.Grant
	for _, name := range names {
		found, err := findSubject(cmd.Context(), region, status, name)
		switch {
		case err != nil:
			return target.IfNotFound(err, "nothing was revoked: %q not found in the region; "+
				"run `bizra access list` to see grants, or `bizra status` to see voters", name)
		case found.grant != nil:
			grants = append(grants, *found.grant)
		case len(names) > 1:
			return usage.Errorf("nothing was revoked: %s must be revoked separately", name)
		case found.voter != nil:
			return opts.removeVoter(cmd, status, found.voter, name)
		default:
			return opts.revokeAgent(cmd, region, found.agent)
		}
	}
	return opts.revokeGrants(cmd, region, grants)
}

// findSubject returns what a name stands for, or [wire.ErrNotFound].
func findSubject(ctx context.Context, region *client.Client, status *wire.Status, name string) (subject, error) {
	voter, err := operate.FindVoter(status, name)
	if err != nil {
		return subject{}, err
	}
	if voter != nil && voter.Name != name {
		return subject{voter: voter}, nil // no name can hide a key
	}

	named, err := findGrant(ctx, region, name)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return subject{}, err
	}

	hasGrant := err == nil && named.State != string(grant.Revoked)
	switch {
	case hasGrant && voter != nil && voter.NodeKey != named.Key:
		return subject{}, usage.Errorf("%s matches both a voter and a grant with the %s role: "+
			"specify the voter's key (%s) or the grant's key (%s)", name, named.Role, voter.NodeKey, named.Key)
	case voter != nil:
		return subject{voter: voter}, nil
	case hasGrant && voterWithKey(status, named.Key) != nil:
		return subject{voter: voterWithKey(status, named.Key)}, nil
	case hasGrant:
		return subject{grant: named}, nil
	}

	hadGrant := err == nil
	record, err := region.Agent(ctx, name)
	switch {
	case err == nil && (record.Revoked == 0 || !hadGrant):
		return subject{agent: &record.Agent}, nil
	case hadGrant && (err == nil || errors.Is(err, wire.ErrNotFound)):
		return subject{grant: named}, nil // revoking it again changes nothing
	default:
		return subject{}, err
	}
}

// voterWithKey returns the voter with a node key, or nil.
func voterWithKey(status *wire.Status, key string) *wire.VoterStatus {
	for i := range status.Voters {
		if v := &status.Voters[i]; v.NodeKey == key {
			return v
		}
	}
	return nil
}

// findGrant returns the grant with a key, or else the one with a name, or [wire.ErrNotFound].
func findGrant(ctx context.Context, region *client.Client, text string) (*wire.Grant, error) {
	if _, err := federation.ParseKey(text); err != nil {
		return region.Grant(ctx, text)
	}

	all, err := region.Grants(ctx)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(all, func(g wire.Grant) bool { return g.Key == text }); i >= 0 {
		return &all[i], nil
	}
	return region.Grant(ctx, text)
}

// confirmRevocation asks whether to do what the preview has shown.
func (opts *accessRevokeOptions) confirmRevocation(cmd *cobra.Command) (bool, error) {
	return cli.Agree(cmd, opts.yes, "Revoke permanently?", usage.Errorf("nothing was revoked: confirm with --yes"))
}

// removeVoter ends a vote. name is what the operator has called the voter.
func (opts *accessRevokeOptions) removeVoter(
	cmd *cobra.Command, status *wire.Status, voter *wire.VoterStatus, name string,
) error {
	if opts.reason != "" {
		return usage.Errorf("--reason is not supported when removing a voter")
	}
	if len(status.Voters) == 1 {
		return fmt.Errorf("cannot remove %s because it is the last voter: add another with `bizra invite voter` first",
			voter.Name)
	}

	previewVoter(cmd, status, voter)
	if agreed, err := opts.confirmRevocation(cmd); !agreed {
		return cli.DeclinedError(cmd, err)
	}

	if name != voter.Name {
		name = voter.NodeKey // the name may be that of its grant
	}
	return opts.ChangeVoters(cmd, operate.VoterChange{Leaves: name}, "remove voter "+voter.Name,
		"voter "+voter.Name+" was removed")
}

func previewVoter(cmd *cobra.Command, status *wire.Status, leaves *wire.VoterStatus) {
	var stay, silent []string
	for i := range status.Voters {
		voter := &status.Voters[i]
		if voter.NodeKey == leaves.NodeKey || voter.Suffrage != wire.RoleVoter {
			continue
		}

		stay = append(stay, voter.Name)
		if voter.Silent {
			silent = append(silent, voter.Name)
		}
	}

	cli.Note(cmd, "This removes voter %s from region %s. Its key can never be used to vote or replicate the "+
		"ledger again.",
		terminal.Escape(leaves.Name), terminal.Escape(status.Region))
	cli.Note(cmd, "Remaining voters: %s; %s can fail.", listNames(stay), toleranceText(len(stay)))
	if len(silent) > 0 {
		cli.Note(cmd, "warning: not responding: %s. The region is unavailable unless a majority of its voters are up.",
			listNames(silent))
	}
}

func (opts *accessRevokeOptions) revokeAgent(cmd *cobra.Command, region *client.Client, agent *wire.Agent) error {
	if agent.Revoked != 0 {
		return cli.Showf(cmd, agent, "%s has already been revoked\n", agent.AgentID)
	}

	effect := "The region will deny its proofs, and its memories will no longer appear in searches. " +
		"Their owner can still export and import them."
	if agent.Approver {
		effect = "Its login and unused approvals will also be revoked."
	}
	cli.Note(cmd, "This revokes %s, owned by %s. %s",
		terminal.Escape(agent.AgentID), terminal.Escape(agent.Owner), effect)
	if agreed, err := opts.confirmRevocation(cmd); !agreed {
		return cli.DeclinedError(cmd, err)
	}
	return opts.SubmitAndShow(cmd, region, operate.RevokeAgent(agent.AgentID, opts.reason), "revoked %s", agent.AgentID)
}

func (opts *accessRevokeOptions) revokeGrants(cmd *cobra.Command, region *client.Client, grants []wire.Grant) error {
	if err := previewGrants(cmd, region, grants); err != nil {
		return err
	}
	if agreed, err := opts.confirmRevocation(cmd); !agreed {
		return cli.DeclinedError(cmd, err)
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	receipt, err := operator.Revoke(cmd.Context(), opts.reason, grants...)
	if err != nil {
		return err
	}

	var names []string
	for i := range grants {
		names = append(names, grants[i].Name)
	}
	return signing.ShowReceipt(cmd, receipt, "revoked %s", strings.Join(names, ", "))
}

// previewGrants prints what ends with each grant, and what does not.
func previewGrants(cmd *cobra.Command, region *client.Client, grants []wire.Grant) (err error) {
	// The whole list may be long, so it is read only if others can depend on one of the grants.
	var all []wire.Grant
	if slices.ContainsFunc(grants, func(g wire.Grant) bool { return isInvitation(&g) || isWorkstation(&g) }) {
		if all, err = region.Grants(cmd.Context()); err != nil {
			return err
		}
	}

	for i := range grants {
		g := &grants[i]
		cli.Note(cmd, "This revokes %s (%s, %s).",
			terminal.Escape(g.Name), terminal.Escape(g.Role), terminal.Escape(grantStateText(g)))
		if ending := grantsRevokedWith(g, all); len(ending) > 0 {
			cli.Note(cmd, "  This also revokes %s: %s.",
				format.Count(len(ending), "grant", "grants"), listNames(ending))
		}
		noteConsequences(cmd, g)
	}
	return nil
}

func isWorkstation(g *wire.Grant) bool {
	return g.Kind == string(grant.KindKey) && g.Role == string(grant.Workstation)
}

// grantsRevokedWith returns the names of the current grants that are revoked with an invitation or a workstation.
func grantsRevokedWith(parent *wire.Grant, all []wire.Grant) (names []string) {
	for i := range all {
		g := &all[i]
		admitted := isInvitation(parent) && g.Via == parent.Key
		registered := isWorkstation(parent) && g.Via == parent.Via &&
			strings.HasPrefix(g.Name, grant.AgentPrefix(parent.Name))

		if parent.Reusable && g.Reusable && g.Name == grant.PreviousName(parent.Name) {
			if g.State != string(grant.Revoked) {
				names = slices.Concat(names, []string{g.Name}, grantsRevokedWith(g, all))
			}
			continue
		}

		role := grant.Role(g.Role)
		settled := g.State == string(grant.Active) && role.NeedsAcceptance() && role != grant.Approver
		if (admitted || registered) && isCurrent(g) && !settled {
			names = append(names, g.Name)
		}
	}
	return names
}

// noteConsequences says what else the revocation of a grant does, and which rights it does not end.
func noteConsequences(cmd *cobra.Command, g *wire.Grant) {
	kind := grant.Kind(g.Kind)
	role := grant.Role(g.Role)
	isActive := grant.State(g.State) == grant.Active

	switch {
	case g.Reusable && grant.IsPreviousName(g.Name):
		cli.Note(cmd, "  The newer invitation, its holders and pending approvals are not affected.")
	case kind != grant.KindToken && role.HasAgents():
		cli.Note(cmd, "  The region will deny its agents' proofs, "+
			"and their memories will no longer appear in searches.")
	case kind != grant.KindToken && role == grant.Approver:
		cli.Note(cmd, "  Its unused approvals will also be revoked.")
	case kind == grant.KindInvitation && role.NeedsAcceptance() && g.Uses > 0:
		cli.Note(cmd, "  Any accepted %s that joined with %s keeps access: see `bizra access list --role %[1]s`",
			g.Role, g.Name)
	case kind == grant.KindKey && role == grant.Operator && isActive:
		cli.Note(cmd, "  This revokes only the login of %s. The operator key and the grants it issued remain valid "+
			"until you run `bizra federation propose --remove-operator %s`.", g.Name, g.Operator)
	}
}

// listNames joins names from a node for a preview.
func listNames(names []string) string {
	text := terminal.Escape(strings.Join(names[:min(len(names), namesShownMax)], ", "))
	if more := len(names) - namesShownMax; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
