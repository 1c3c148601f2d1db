package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// acceptOptions are shared by `bizra invite` and `bizra access accept`.
type acceptOptions struct {
	signing.VoterOptions

	replace  string
	replaced string // the name that the user gave, once replace has the voter's key
	yes      bool
}

func (opts *acceptOptions) addAcceptFlags(cmd *cobra.Command) {
	opts.AddVoterFlags(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "accept without prompting or comparing fingerprints")
	cmd.Flags().StringVar(&opts.replace, "replace", "", "`voter` or faulty region to replace")
	option.Restrict(cmd, "replace", &opts.replace, "specify the voter to replace", func(name string) bool {
		return name != ""
	})
}

type accessAcceptOptions struct {
	acceptOptions

	name  string
	teams []string
}

func newCmdAccessAccept() *cobra.Command {
	opts := &accessAcceptOptions{}
	cmd := &cobra.Command{
		Use:   "accept (NAME... | FINGERPRINT...)",
		Short: "Accept pending nodes, operators, regions and approvers",
		Args: func(_ *cobra.Command, names []string) error {
			if len(names) == 0 {
				return usage.Errorf("a name is required: run `bizra access list` to see pending requests")
			}
			return nil
		},
		Long: `Accept pending access requests. The command shows each requester's fingerprint and prompts
before granting the role. Compare the fingerprint with the one shown on the requester's screen.
If NAME is an invitation, the command waits for all invitees, as "bizra invite" does. It is safe
to rerun after an interruption.

A node started with "bizra node --join MULTIADDR" has no invitation or name. Pass its fingerprint
to accept it as a read replica. The node must be running, but it doesn't have to appear in
"bizra access list", which can be flooded with requests.

When an operator of another region runs "bizra region recover", that command also prints a
fingerprint. If you accept the fingerprint, the recovering region can read your mirror of its
ledger for three days.

If the region requires multiple operator signatures, the command prints what the next operator
must run.`,
		Example: `  bizra access accept 7KQ2-M9XD-4TPA-W3HF --name reports
  bizra access accept eu-2 eu-3
  bizra access accept eu-4 --replace eu-1
  bizra access accept us ap af
  bizra access accept ada-workstation.approver --teams finance`,
		RunE: opts.OnNode(opts.run),
	}

	opts.addAcceptFlags(cmd)
	option.AddTeams(cmd, &opts.teams, "an approver")
	cmd.Flags().StringVar(&opts.name, "name", "", "name for a node that has no invitation (default: generated)")
	option.Restrict(cmd, "name", &opts.name, "must be 1 to 63 lowercase letters, digits or hyphens",
		func(name string) bool { return name == "" || grant.CheckName(name) == nil })
	return cmd
}

func (opts *accessAcceptOptions) run(cmd *cobra.Command, region *client.Client, names []string) error {
	names, requests, err := opts.resolveFingerprints(cmd, region, names)
	if err != nil {
		return err
	}
	if len(requests) > 0 {
		return opts.acceptRequests(cmd, region, requests)
	}

	named, err := opts.find(cmd, region, names)
	if err != nil {
		return err
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	// The grant is accepted already, so a failed status request only omits the note.
	if status, err := region.Status(cmd.Context()); err == nil {
		remarkOnReopening(cmd, status, grant.Role(named[0].Role))
	}

	switch first := &named[0]; {
	case isInvitation(first):
		return opts.acceptArrivals(cmd, operator, first)
	case first.Role == string(grant.Region):
		return opts.acceptRegions(cmd, operator, named...)
	}

	var voters []wire.Grant
	for i := range named {
		newcomer := &named[i]
		if len(opts.teams) > 0 {
			newcomer.Teams = opts.teams // the question names them
		}

		if voters, err = opts.admitNewcomer(cmd, operator, newcomer, voters); err != nil {
			return err
		}
	}
	return opts.promoteVoters(cmd, operator, voters)
}

// remarkOnReopening explains why a new node will wait, if the region was recovered and has not been reopened.
func remarkOnReopening(cmd *cobra.Command, status *wire.Status, role grant.Role) {
	isNode := role == grant.Voter || role == grant.ReadReplica
	if isNode && status.Recovery != nil && status.Recovery.OperatorsOnly {
		cli.Remark(cmd, "Region %s was recovered, so new nodes wait until you run `bizra region reopen`.",
			status.Region)
	}
}

// isInvitation reports whether accepting a grant means accepting its newcomers.
func isInvitation(g *wire.Grant) bool { return g.Kind == string(grant.KindInvitation) }

// find returns the grants with some names, if they can be accepted together.
func (opts *accessAcceptOptions) find(cmd *cobra.Command, region *client.Client, names []string) ([]wire.Grant, error) {
	var named []wire.Grant
	for i, name := range names {
		found, err := region.Grant(cmd.Context(), name)
		switch {
		case err != nil:
			return nil, target.IfNotFound(err, "%q not found in the region: run `bizra access list` to see "+
				"pending requests", name)
		case opts.name != "" && opts.name != found.Name:
			return nil, usage.Errorf("--name only applies to nodes without an invitation, and %s already has a name",
				name)
		case slices.Contains(names[:i], name):
			return nil, usage.Errorf("%s is specified more than once", name)
		case i > 0 && found.Role != named[0].Role:
			return nil, usage.Errorf("%s and %s have different roles: accept them separately", names[0], name)
		case isInvitation(found) && !grant.Role(found.Role).NeedsAcceptance():
			return nil, usage.Errorf("%s is an invitation for the %s role, which does not require acceptance",
				name, found.Role)
		case isInvitation(found) && len(names) > 1:
			return nil, usage.Errorf("%s is still an invitation: pass it as the only argument to wait for its invitees",
				name)
		case len(opts.teams) > 0 && !canBeAcceptedInto(found, opts.teams):
			return nil, usage.Errorf("--teams only applies to pending approvers: "+
				"use `bizra agent teams %s %s` to change teams",
				format.Shell(name), strings.Join(opts.teams, " "))
		case opts.replace != "" && found.Role != string(grant.Voter) && found.Role != string(grant.Region):
			return nil, usage.Errorf("--replace only applies to voters and regions, but %s has the %s role",
				name, found.Role)
		}
		named = append(named, *found)
	}
	return named, nil
}

// canBeAcceptedInto reports whether a grant is a pending approver, or one that was accepted into these teams before.
func canBeAcceptedInto(g *wire.Grant, teams []string) bool {
	isApprover := g.Role == string(grant.Approver) && g.Kind == string(grant.KindKey)
	isRetry := slices.Equal(g.Teams, slices.Sorted(slices.Values(teams)))
	return isApprover && (g.State == string(grant.Pending) || isRetry)
}

// acceptArrivals accepts the newcomers of an invitation as they arrive. Voters are promoted together, after the
// last one.
func (opts *acceptOptions) acceptArrivals(cmd *cobra.Command, operator *operate.Operator, invited *wire.Grant) error {
	resume := suggest.WithFlags(cmd, acceptCommand(invited.Name, opts.replace))
	cli.Remark(cmd, "Waiting for invitees to join. You can press Ctrl-C and resume with `%s`.", resume)

	var voters []wire.Grant
	err := operate.AwaitInvitees(cmd.Context(), operator.Client, invited, func(g *wire.Grant) (err error) {
		if g.Role == string(grant.Region) {
			return opts.acceptRegions(cmd, operator, *g)
		}
		voters, err = opts.admitNewcomer(cmd, operator, g, voters)
		return err
	})

	switch {
	case cmd.Context().Err() != nil:
		return fmt.Errorf("interrupted: the invitation is still valid; run `%s` to resume", resume)
	case err != nil && len(voters) > 0:
		return fmt.Errorf("%w\nNo voter was added. Run `%s` to accept a pending voter",
			err, acceptCommand(voters[0].Name, opts.replace))
	case err != nil:
		return err
	default:
		return opts.promoteVoters(cmd, operator, voters)
	}
}

// admitNewcomer asks about a newcomer and accepts it. A voter is only appended to voters, for
// [acceptOptions.promoteVoters].
func (opts *acceptOptions) admitNewcomer(
	cmd *cobra.Command, operator *operate.Operator, g *wire.Grant, voters []wire.Grant,
) ([]wire.Grant, error) {
	state := grant.State(g.State)
	isVoter := g.Role == string(grant.Voter)
	switch {
	case state == grant.Active && !isVoter:
		return voters, cli.Showf(cmd, g, "%s has already been accepted\n", g.Name)
	case state != grant.Active && state != grant.Pending:
		return voters, fmt.Errorf("%s is %s: create a new invitation with `bizra invite`", g.Name, state)
	}

	// A voter is confirmed even if the node calls it active: a node that lies must not get a signature unasked.
	if err := opts.confirmNewcomer(cmd, g); err != nil {
		return voters, err
	}
	if isVoter {
		return append(voters, *g), nil
	}

	err := acceptOne(cmd, operator, g)
	if u, ok := errors.AsType[*operate.MissingSignaturesError](err); ok {
		command := acceptCommand(g.Name, "")
		if len(g.Teams) > 0 {
			command += " --teams " + format.Shell(strings.Join(g.Teams, ","))
		}
		err = signing.HandOverError(u, "", cosignCommand(command, u))
	}
	return voters, err
}

// confirmNewcomer returns nil if the operator knows the fingerprint of a newcomer.
func (opts *acceptOptions) confirmNewcomer(cmd *cobra.Command, newcomer *wire.Grant) error {
	keys, err := operate.KeysOf(newcomer)
	if err != nil {
		return err
	}

	who := fmt.Sprintf("%s (%s)", connect.FingerprintOf(keys), terminal.Escape(newcomer.Name+claimedHost(newcomer)))
	question := fmt.Sprintf("Accept %s as %s?", who, newcomer.Role)
	switch {
	case newcomer.Role == string(grant.Voter):
		question = fmt.Sprintf("Give %s the region's keys?", who)
	case newcomer.Role == string(grant.Region):
		question = fmt.Sprintf("Add %s as region %s, with voting rights and read access to every ledger?",
			who, terminal.Escape(newcomer.Label))
	case newcomer.Role == string(grant.Approver) && len(newcomer.Teams) > 0:
		question = fmt.Sprintf("Allow %s to approve calls for team %s and for agents owned by %s?",
			who, terminal.Escape(strings.Join(newcomer.Teams, ", ")), terminal.Escape(newcomer.Owner))
	case newcomer.Role == string(grant.Approver):
		question = fmt.Sprintf("Allow %s to approve calls for agents owned by %s?",
			who, terminal.Escape(newcomer.Owner))
	}

	if opts.replace != "" {
		cli.Note(cmd, "This permanently removes %s %s and replaces it with %s.",
			newcomer.Role, cmp.Or(opts.replaced, opts.replace), terminal.Escape(newcomer.Name))
	}

	declined := fmt.Sprintf("%s was not accepted: run `bizra access revoke %[1]s` to reject the request", newcomer.Name)
	return opts.confirmFingerprint(cmd, question, declined)
}

// confirmFingerprint asks a question about a fingerprint. If the operator says no, the error has the text declined.
func (opts *acceptOptions) confirmFingerprint(cmd *cobra.Command, question, declined string) error {
	if opts.yes {
		cli.Remark(cmd, "%s yes", question)
	}

	unattended := usage.Errorf("%s Compare the fingerprint, and confirm with --yes", question)
	agreed, err := cli.Agree(cmd, opts.yes, question, unattended)
	if err == nil && !agreed {
		return errors.New(declined)
	}
	return err
}

// claimedHost returns where a newcomer says that it is, as ", at HOST", or "". A remote node may also announce
// localhost, so loopback addresses are the last resort.
func claimedHost(g *wire.Grant) string {
	isLoopback := func(address string) bool { return p2p.OnLoopback([]string{address}) }
	remote := slices.DeleteFunc(slices.Clone(g.Addresses), isLoopback)

	for _, address := range slices.Concat(remote, g.Addresses) {
		if parts := strings.Split(address, "/"); len(parts) > 2 {
			return ", at " + parts[2]
		}
	}
	return ""
}

// acceptOne accepts a grant that is neither a new voter nor a new region. A new operator takes a document.
func acceptOne(cmd *cobra.Command, operator *operate.Operator, g *wire.Grant) error {
	if g.Role == string(grant.Operator) && g.State == string(grant.Pending) {
		was, region, err := operate.ActiveDocument(cmd.Context(), operator.Client)
		if err != nil {
			return err
		}

		next, err := operate.WithOperator(was, region, g)
		if err != nil {
			return err
		}
		if next != nil {
			cli.Remark(cmd, "%s becomes an operator in version %d of the federation document.", g.Name, next.Version)
			return signing.Propose(cmd, operator, was, next)
		}
	}

	receipt, err := operator.Accept(cmd.Context(), *g)
	if err != nil {
		return err
	}
	if len(g.Teams) > 0 {
		cli.Remark(cmd, "Teams for %s: %s", g.Name, strings.Join(g.Teams, ", "))
	}
	return signing.ShowReceipt(cmd, receipt, "accepted %s as %s", g.Name, g.Role)
}

// promoteVoters makes confirmed newcomers voters, and says how many voters may fail then.
func (opts *acceptOptions) promoteVoters(cmd *cobra.Command, operator *operate.Operator, newcomers []wire.Grant) error {
	if len(newcomers) == 0 {
		return nil
	}

	ctx, cancel := cli.WithTimeout(cmd, opts.Timeout)
	defer cancel()

	promotions, err := operator.Promote(ctx, newcomers, opts.replace)
	if err != nil {
		return err
	}
	if err := checkPromotionsFinished(promotions); err != nil {
		return err
	}
	if opts.replace != "" {
		cli.Remark(cmd, "When `bizra status` on the new voter no longer lists the replaced voter, stop it and destroy "+
			"its disk, which still contains the region's keys.")
	}

	status, err := operator.Client.Status(ctx)
	if err != nil {
		return err
	}

	voters := slices.DeleteFunc(status.Voters, func(v wire.VoterStatus) bool {
		return v.Suffrage != wire.RoleVoter
	})
	return cli.Show(cmd, map[string]any{"voters": voters}, func(w io.Writer) {
		for _, p := range promotions {
			fmt.Fprintf(w, "%s is now a voter.\n", p.Name)
		}
		fmt.Fprintf(w, "%s; %s can fail.\n", format.Count(len(voters), "voter", "voters"), toleranceText(len(voters)))
	})
}

// toleranceText says how many voters a region can lose and keep a majority.
func toleranceText(voters int) string {
	switch spare := (voters - 1) / 2; spare {
	case 0:
		return "none"
	case 1:
		return "one"
	default:
		return strconv.Itoa(spare)
	}
}

// checkPromotionsFinished returns an error with the commands for the next operator, or nil if none is needed.
func checkPromotionsFinished(promotions []operate.Promotion) error {
	var first *operate.MissingSignaturesError
	var commands []string
	for _, p := range promotions {
		if u := p.Unfinished; u != nil {
			first = cmp.Or(first, u)
			commands = append(commands, cosignCommand(acceptCommand(p.Name, u.Leaves), u))
		}
	}

	if first == nil {
		return nil
	}
	return signing.HandOverError(first, "", commands...)
}

// acceptCommand returns the command that accepts a name. replaces is a voter, or "".
func acceptCommand(name, replaces string) string {
	command := "bizra access accept " + format.Shell(name)
	if replaces != "" {
		command += " --replace " + format.Shell(replaces)
	}
	return command
}

func cosignCommand(command string, u *operate.MissingSignaturesError) string {
	return fmt.Sprintf("%s --cosigner %s", command, u.Signed)
}
