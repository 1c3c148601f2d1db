package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const invitedRoles = "voter, member, laptop, agent, reader, approver, operator or region"

type inviteOptions struct {
	acceptOptions

	name     string
	owner    string
	teams    []string
	valid    time.Duration
	uses     int64
	reusable bool
	address  []string

	publicKey string
}

// NewCmdInvite returns `bizra invite`.
func NewCmdInvite() *cobra.Command {
	opts := &inviteOptions{}
	cmd := &cobra.Command{
		Use:   "invite ROLE",
		Short: "Invite a node, a laptop, an agent, a person or a region, with one line to paste",
		Args:  opts.checkArgs,
		Long: `invite records an invitation in the ledger, and prints the line that the newcomer pastes. The line is
secret. By default it works once, within an hour.

  voter     a server that votes, and has the region's keys
  member    a node that follows the ledger and answers reads
  laptop    a person's machine, with its agents
  agent     a program or a container that submits proofs
  reader    a person who reads entries and texts
  approver  a reader who also decides about calls that wait: for its --teams, or for the agents of an --owner
  operator  a person who changes voters, rules and access
  region    another organization's region

Voters, approvers, operators and regions wait until you accept them. In a terminal, invite keeps running, shows the
fingerprint of each newcomer, and asks you. You can leave with Ctrl-C, and continue with "bizra access accept NAME".
With --yes it accepts whoever comes first, even a thief of the line.

If a rule trusts the name, the owner or a team of the agents, the invitation needs as many operators as a change of the
rule. The line then works once the last of them has run the command that invite prints.

To rotate a reusable invitation, invite again with the same --name. Both lines then work, for the same agent with the
same rules, limits and approvals. After the rollout, "bizra access revoke NAME.previous" ends the old one.

"bizra access list" shows invitations, and "bizra access revoke" ends one with all that it admitted.`,
		Example: `  bizra invite voter --uses 2
  bizra invite voter --replace eu-1
  bizra invite laptop --name ada-laptop --owner ada --valid 3d
  bizra invite approver --name fay --teams finance
  bizra invite agent --name support-bot --reusable --valid 90d --address eu.example.org:4420
  bizra invite member --name pods --reusable --valid 365d --json`,
		RunE: opts.OnNode(opts.run),
	}

	f := cmd.Flags()
	f.StringVar(&opts.name, "name", "", "name of the invitation, and of whoever uses it (default: made up)")
	f.StringVar(&opts.owner, "owner", "", "who is responsible for the agent or laptop (default: the name)")
	option.AddTeams(cmd, &opts.teams, "an approver, or for the agents that join, also those of a laptop")
	f.DurationVar(&opts.valid, "valid", grant.ValidMillis*time.Millisecond, "how long the line can be used")
	f.Int64Var(&opts.uses, "uses", 1, "how many newcomers can use the line")
	f.BoolVar(&opts.reusable, "reusable", false, "admit any number of members or agents, such as pods")
	f.StringArrayVar(&opts.address, "address", nil,
		"HOST:PORT or multiaddr of the voters, such as a DNS name for all; may be repeated (default: of three voters)")
	f.StringVar(&opts.publicKey, "public-key", "",
		"with --cosigner: public `key` of the invitation that another operator has made")
	opts.addAcceptFlags(cmd)

	countRule := fmt.Sprintf("it must be from 1 to %d", grant.HoldersMax)
	option.Restrict(cmd, "uses", &opts.uses, countRule, option.Between[int64](1, grant.HoldersMax))
	option.Restrict(cmd, "valid", &opts.valid, "it must be at least 1s", option.AtLeast(time.Second))
	return cmd
}

// checkArgs checks the role, and that the flags suit it.
func (opts *inviteOptions) checkArgs(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || !slices.Contains(grant.KindInvitation.Roles(), grant.Role(args[0])) {
		return usage.Errorf("name one role: %s", invitedRoles)
	}

	for _, address := range opts.address {
		if err := checkAddress(p2p.FromHostPort(address)); err != nil {
			return usage.Errorf("--address: %w", err)
		}
	}

	switch role := grant.Role(args[0]); {
	case opts.reusable && role != grant.ReadReplica && role != grant.Agent:
		return usage.Errorf("--reusable is only for members and agents: --uses admits a fixed number")
	case opts.reusable && option.Given(cmd, "uses"):
		return usage.Errorf("give either --uses N or --reusable")
	case opts.replace != "" && (role != grant.Voter || opts.uses != 1):
		return usage.Errorf("--replace is for the invitation of one voter")
	case role == grant.Approver && (opts.name == "" || opts.uses != 1):
		return usage.Errorf("the record must say who approved: invite each approver alone, with the person's --name")
	default:
		return nil
	}
}

// checkAddress checks a multiaddr, which may lack /p2p/ID.
func checkAddress(address string) (err error) {
	if strings.Contains(address, "/p2p/") {
		_, err = p2p.ParseAddress(address)
	} else {
		_, err = p2p.ParseListen(address)
	}
	return err
}

// withNodeID returns multiaddrs that end in a peer ID. An invitee asks whoever has the address, so the ID of any node
// of the region will do.
func withNodeID(addresses []string, id string) (complete []string) {
	for _, address := range addresses {
		address = p2p.FromHostPort(address)
		if !strings.Contains(address, "/p2p/") {
			address += "/p2p/" + id
		}
		complete = append(complete, address)
	}
	return complete
}

func (opts *inviteOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	role := grant.Role(args[0])
	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	if opts.publicKey != "" {
		return opts.cosign(cmd, operator, role)
	}

	status, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}

	// The voter to replace is fixed by its key now, because its name could pass to another one while we wait.
	if opts.replace != "" {
		change, err := operator.Resolve(operate.VoterChange{Leaves: opts.replace}, status)
		if err != nil {
			return err
		}
		opts.replaced = opts.replace
		opts.replace = change.Leaves
	}

	line, err := connect.NewInvitation(cmd.Context(), operator, status, role, withNodeID(opts.address, status.PeerID))
	if err != nil {
		return err
	}

	key := federation.Key(line.Key().Public())
	invite, rotates, err := opts.invitation(cmd, region, role, key)
	if err != nil {
		return err
	}

	_, err = operator.Invite(cmd.Context(), invite)
	if _, waits := errors.AsType[*operate.MissingSignaturesError](err); waits {
		// The next operator's command is made from the flags. That operator never sees the line.
		return errors.Join(err, cmd.Flags().Set("public-key", key.String()), opts.showLine(cmd, &invite, line))
	}
	if err != nil {
		return err
	}

	if rotates {
		cli.Remark(cmd, "This rotates %s. Its old line works until you run: bizra access revoke %s",
			invite.Name, grant.PreviousName(invite.Name))
	}
	if err := opts.showLine(cmd, &invite, line); err != nil || !role.NeedsAcceptance() {
		return err
	}

	// If a script captures the line, nobody can use it before this command ends.
	out, isFile := terminal.File(cmd.OutOrStdout())
	isAttended := terminal.IsTerminal(cmd.InOrStdin()) && isFile && terminal.IsTerminal(out) && !cli.WantsJSON(cmd)
	if !isAttended && !opts.yes {
		cli.Remark(cmd, "Then run: %s", acceptCommand(invite.Name, opts.replace))
		return nil
	}
	return opts.follow(cmd, operator, &wire.Grant{Name: invite.Name, Role: args[0], Key: key.String()})
}

// invitation returns the invitation that the flags describe. If it rotates another, the owner and the teams default to
// the other's.
func (opts *inviteOptions) invitation(
	cmd *cobra.Command, region *client.Client, role grant.Role, key federation.Key,
) (invite grant.Invite, rotates bool, err error) {
	invite = grant.Invite{
		Name:        cmp.Or(opts.name, grant.NameFor(string(role), key)),
		Role:        role,
		Key:         key,
		Owner:       opts.owner,
		Teams:       opts.teams,
		Reusable:    opts.reusable,
		ValidMillis: opts.valid.Milliseconds(),
	}
	if !opts.reusable {
		invite.Max = opts.uses
		return invite, false, nil
	}

	current, err := region.Grant(cmd.Context(), invite.Name)
	if errors.Is(err, wire.ErrNotFound) {
		return invite, false, nil
	}
	if err != nil {
		return invite, false, err
	}
	if !current.Reusable || current.Role != string(role) || current.State == string(grant.Revoked) {
		return invite, false, nil
	}

	invite.Owner = cmp.Or(invite.Owner, current.Owner)
	if !option.Given(cmd, "teams") {
		invite.Teams = current.Teams
	}

	sameTeams := slices.Equal(slices.Sorted(slices.Values(invite.Teams)), current.Teams)
	return invite, invite.Owner == current.Owner && sameTeams, nil
}

// cosign signs for the invitation that another operator has made.
func (opts *inviteOptions) cosign(cmd *cobra.Command, operator *operate.Operator, role grant.Role) error {
	key, err := federation.ParseKey(opts.publicKey)
	if err != nil || len(opts.Cosigner) == 0 {
		return usage.Errorf("--public-key: copy the whole command that the other operator sent you")
	}

	invite, _, err := opts.invitation(cmd, operator.Client, role, key)
	if err != nil {
		return err
	}
	receipt, err := operator.Invite(cmd.Context(), invite)
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, receipt, "the line of invitation %s works now", invite.Name)
}

// showLine prints the newcomer's command to standard output, and its explanation to standard error.
func (opts *inviteOptions) showLine(cmd *cobra.Command, invite *grant.Invite, line *connect.Invitation) error {
	command := line.Command() + " " + line.String()
	if line.Command() == "" {
		command = "export " + connect.InvitationEnv + "=" + line.String()
	}

	admits := format.Count(invite.Max, string(line.Role), string(line.Role)+"s")
	if invite.Reusable {
		admits = "any number of " + string(line.Role) + "s"
	}

	expires := time.Now().Add(opts.valid)
	cli.Remark(cmd, "Invitation %s is for %s, until %s. Keep the line secret.",
		invite.Name, admits, expires.Format("2006-01-02 15:04 MST"))
	if invite.Reusable {
		cli.Remark(cmd, "No new pod or container can join after that time; --valid chooses a longer one.")
	}
	if p2p.OnLoopback(line.Addresses) {
		cli.Remark(cmd, "Its addresses work only on the machine of the voters; --address names others.")
	}
	cli.Remark(cmd, "On each new machine, run:")

	result := map[string]any{
		"name":      invite.Name,
		"role":      line.Role,
		"region":    line.Region,
		"line":      line.String(),
		"command":   command,
		"addresses": line.Addresses,
		"expires":   expires.UTC().Format(time.RFC3339),
	}
	if cli.WantsJSON(cmd) {
		return cli.Show(cmd, result, nil)
	}

	// The line must not be folded to the terminal's width.
	_, err := fmt.Fprintln(cmd.OutOrStdout(), command)
	return err
}
