package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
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

const invitedRoles = "voter, read-replica, workstation, agent, reader, approver, operator or region"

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
		Short: "Invite a node, workstation, agent, user or region",
		Args:  opts.checkArgs,
		Long: `Create an invitation and print a command for the invitee to run. Keep the invitation code
secret. By default, it can be used once and expires after an hour.

Roles:
  voter         a server that votes and holds the region's keys
  read-replica  a node that replicates the ledger and serves reads
  workstation   a user's machine and its agents
  agent         a program or container that submits proofs
  reader        a user who can read ledger entries and attachments
  approver      a user who can read and decide the requests for --teams, or for the agents of --owner
  operator      a user who can change voters, rules and access
  region        another organization's region

Voters, approvers, operators and regions remain pending until you accept them. In a terminal, the
command waits, shows each invitee's fingerprint, and prompts for confirmation. You can press Ctrl-C
and resume with "bizra access accept NAME". With --yes, the first party to use the code is accepted,
even if the code was stolen.

If a rule trusts the agents' name, owner or team, the invitation requires as many operator
signatures as changing that rule. The code becomes valid once the last operator has run the printed
command.

To rotate a reusable invitation, create another with the same --name. Both codes then map to the same
agent, rules, limits and approvals. After the rollout, run "bizra access revoke NAME.previous".`,
		Example: `  bizra invite voter --uses 2
  bizra invite voter --replace eu-1
  bizra invite workstation --name ada-workstation --owner ada --valid 3d
  bizra invite approver --name fay --teams finance
  bizra invite agent --name support-bot --reusable --valid 90d --address eu.example.org:4420
  bizra invite read-replica --name pods --reusable --valid 365d --json`,
		RunE: opts.OnNode(opts.run),
	}

	f := cmd.Flags()
	f.StringVar(&opts.name, "name", "", "name for the invitation and the invitee (default: generated)")
	f.StringVar(&opts.owner, "owner", "", "person behind the agent, workstation or operator (default: same as --name)")
	option.AddTeams(cmd, &opts.teams, "the invited approver or agents, including agents on a workstation")
	f.DurationVar(&opts.valid, "valid", grant.ValidMillis*time.Millisecond, "invitation lifetime")
	f.Int64Var(&opts.uses, "uses", 1, "number of times the invitation can be used")
	f.BoolVar(&opts.reusable, "reusable", false, "allow any number of read replicas or agents to join, such as pods")
	f.StringArrayVar(&opts.address, "address", nil,
		"voter address as HOST:PORT or multiaddr, such as a shared DNS name; can be repeated (default: "+
			"the addresses of three voters)")
	f.StringVar(&opts.publicKey, "public-key", "",
		"public `key` of an invitation created by another operator (with --cosigner)")
	opts.addAcceptFlags(cmd)

	countRule := fmt.Sprintf("must be between 1 and %d", grant.HoldersMax)
	option.Restrict(cmd, "uses", &opts.uses, countRule, option.Between[int64](1, grant.HoldersMax))
	option.Restrict(cmd, "valid", &opts.valid, "must be at least 1s", option.AtLeast(time.Second))
	return cmd
}

// checkArgs checks the role, and that the flags suit it.
func (opts *inviteOptions) checkArgs(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return usage.Errorf("specify exactly one role: %s", invitedRoles)
	}
	if !slices.Contains(grant.KindInvitation.Roles(), grant.Role(args[0])) {
		return usage.Errorf("unknown role %q: must be %s", args[0], invitedRoles)
	}

	for _, address := range opts.address {
		if err := checkAddress(p2p.FromHostPort(address)); err != nil {
			return usage.Errorf("--address: %w", err)
		}
	}

	switch role := grant.Role(args[0]); {
	case opts.reusable && role != grant.ReadReplica && role != grant.Agent:
		return usage.Errorf("--reusable only applies to read replicas and agents: use --uses to admit a fixed number")
	case opts.reusable && option.IsGiven(cmd, "uses"):
		return usage.Errorf("--uses and --reusable are mutually exclusive")
	case opts.replace != "" && (role != grant.Voter || opts.uses != 1):
		return usage.Errorf("--replace only applies when inviting a single voter")
	case role == grant.Approver && (opts.name == "" || opts.uses != 1):
		return usage.Errorf("the audit log must identify each approver: invite approvers individually, with --name")
	case role == grant.Operator && opts.owner != "":
		if err := grant.CheckOperatorName(opts.owner); err != nil {
			return usage.Errorf("--owner is the operator's permanent name: %w", err)
		}
	}

	return nil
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
		change, err := operator.ResolveVoterChange(operate.VoterChange{Leaves: opts.replace}, status)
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
	invite, rotates, err := opts.buildInvitation(cmd, region, role, key)
	if err != nil {
		return err
	}

	if err := checkOwnerGiven(cmd, region, &invite); err != nil {
		return err
	}

	_, err = operator.Invite(cmd.Context(), invite)
	if _, waits := errors.AsType[*operate.MissingSignaturesError](err); waits {
		// The next operator's command is made from the flags. That operator never sees the line.
		return errors.Join(err, cmd.Flags().Set("public-key", key.String()), opts.showJoinCommand(cmd, &invite, line))
	}
	if err != nil {
		return err
	}

	if rotates {
		cli.Remark(cmd, "Rotating %s. The old invitation code remains valid until you run `bizra access revoke %s`.",
			invite.Name, grant.PreviousName(invite.Name))
	}
	remarkOnReopening(cmd, status, role)
	if err := opts.showJoinCommand(cmd, &invite, line); err != nil || !role.NeedsAcceptance() {
		return err
	}

	// If a script captures the line, nobody can use it before this command ends.
	out, isFile := terminal.File(cmd.OutOrStdout())
	isAttended := terminal.IsTerminal(cmd.InOrStdin()) && isFile && terminal.IsTerminal(out) && !cli.WantsJSON(cmd)
	if !isAttended && !opts.yes {
		cli.Remark(cmd, "Then run `%s`.", suggest.WithFlags(cmd, acceptCommand(invite.Name, opts.replace)))
		return nil
	}
	return opts.acceptArrivals(cmd, operator, &wire.Grant{Name: invite.Name, Role: args[0], Key: key.String()})
}

// checkOwnerGiven refuses to guess an approver's owner if a call can need several people. A second device with another
// name would count as a second person.
func checkOwnerGiven(cmd *cobra.Command, region *client.Client, invite *grant.Invite) error {
	if invite.Role != grant.Approver || invite.Owner != "" {
		return nil
	}

	policy, err := region.Policy(cmd.Context())
	if err != nil {
		return err
	}
	shared, own, err := operate.ParseLayers(policy)
	if err == nil && (shared.Version2 || own.Version2) {
		return usage.Errorf("--owner is required under a policy with version: 2: name the person, with the same name " +
			"for each of their devices")
	}
	return err
}

// buildInvitation returns the invitation that the flags describe. If it rotates another, the owner and the teams
// default to the other's.
func (opts *inviteOptions) buildInvitation(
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
	if !option.IsGiven(cmd, "teams") {
		invite.Teams = current.Teams
	}

	sameTeams := slices.Equal(slices.Sorted(slices.Values(invite.Teams)), current.Teams)
	return invite, invite.Owner == current.Owner && sameTeams, nil
}

// cosign signs for the invitation that another operator has made.
func (opts *inviteOptions) cosign(cmd *cobra.Command, operator *operate.Operator, role grant.Role) error {
	key, err := federation.ParseKey(opts.publicKey)
	if err != nil || len(opts.Cosigner) == 0 {
		return usage.Errorf("invalid --public-key: copy the entire command that the other operator sent you")
	}

	invite, _, err := opts.buildInvitation(cmd, operator.Client, role, key)
	if err != nil {
		return err
	}
	receipt, err := operator.Invite(cmd.Context(), invite)
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, receipt, "invitation %s is now active", invite.Name)
}

// showJoinCommand prints the newcomer's command to standard output, and its explanation to standard error.
func (opts *inviteOptions) showJoinCommand(cmd *cobra.Command, invite *grant.Invite, line *connect.Invitation) error {
	command := line.Command() + " " + line.String()
	if line.Command() == "" {
		command = "export " + connect.InvitationEnv + "=" + line.String()
	}

	role := strings.ReplaceAll(string(line.Role), "-", " ")
	admits, machines := format.Count(invite.Max, role, role+"s"), "each new machine"
	if invite.Reusable {
		admits = "any number of " + role + "s"
	} else if invite.Max == 1 {
		machines = "the new machine"
	}

	isNode := line.Role == grant.ReadReplica || line.Role == grant.Voter || line.Role == grant.Region
	if isNode && opts.DevLogin != "" && p2p.OnLoopback(line.Addresses) {
		command = devNodeCommand(opts.DevDir(), invite.Name, line)
		machines = "this machine"
		if invite.Max != 1 {
			machines += ", with another --data-dir for each node"
		}
	}

	expires := time.Now().Add(opts.valid)
	cli.Remark(cmd, "Invitation %s is valid for %s until %s. Keep the code secret.",
		invite.Name, admits, expires.Format("2006-01-02 15:04 MST"))
	if invite.Reusable {
		cli.Remark(cmd, "New pods and containers can't join after it expires. Use --valid to set a longer lifetime.")
	}
	if p2p.OnLoopback(line.Addresses) {
		cli.Remark(cmd, "The invitation contains only loopback addresses. Use --address to invite other machines.")
	}
	cli.Remark(cmd, "On %s, run:", machines)

	result := map[string]any{
		"name":      invite.Name,
		"role":      line.Role,
		"region":    line.Region,
		"code":      line.String(),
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

// devNodeCommand returns the command that starts an invited node beside the `bizra dev` in devDir, which uses the
// default ports. In the default data directory, the node would become this machine's server, which commands prefer to
// `bizra dev`. The invitation code comes last, because scripts take the last word.
func devNodeCommand(devDir, name string, line *connect.Invitation) string {
	dataDir := format.Shell(filepath.Join(devDir, "invited", name))
	joinFlags := strings.TrimPrefix(line.Command(), "bizra node ")
	return fmt.Sprintf("bizra node --data-dir %s --listen /ip4/127.0.0.1/tcp/0 --http 127.0.0.1:0 %s %s",
		dataDir, joinFlags, line)
}
