package logcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/localapi"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const approveForMax = 30 * 24 * time.Hour

// listPendingApprovals prints the pending approvals. If only some approvers respond, it prints theirs and then fails.
func listPendingApprovals(cmd *cobra.Command, approvers operate.Approvers) error {
	list, err := approvers.Pending(cmd.Context())
	calls := list.Calls

	var incomplete error
	switch {
	case err != nil && len(calls) == 0:
		return err
	case err != nil:
		incomplete = errors.New("more approvals may be pending, because a region is not responding: run `bizra " +
			"status` for details")
	case list.More:
		cli.Note(cmd, "More approvals are pending and will be listed once these are decided. `bizra approve ID` "+
			"works for any call.")
	case len(calls) == 0:
		return cli.Showf(cmd, calls, "no pending approvals\n")
	}

	err = cli.Show(cmd, calls, func(w io.Writer) {
		t := terminal.Table{Main: 3, Optional: []string{"AGENT", "RULE", "DIRECTORY", "AGE"}}
		t.Kept = []string{"AGENT", "RULE"}
		t.Add("ID", "AGENT", "DIRECTORY", "COMMAND", "RULE", "AGE", "STATE")
		for i := range calls {
			call := &calls[i]
			t.Add(call.ID, call.Agent(), cmp.Or(callview.ShortDir(call.Dir), "-"), call.Summary,
				cmp.Or(strings.Join(call.Rules, ","), "-"), ageOf(call), callview.ApprovalState(call))
		}
		t.Fit(terminal.Width(cmd.OutOrStdout()))
		fmt.Fprint(w, t.Text())
	})
	return cmp.Or(err, incomplete)
}

func listStandingApprovals(cmd *cobra.Command, home *homedir.Home, _ []string) error {
	all, err := approval.NewManager(home).StandingApprovals(cmd.Context())
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return cli.Showf(cmd, all, "no standing approvals\n")
	}

	return cli.Show(cmd, all, func(w io.Writer) {
		fmt.Fprintln(w, "ID\tRULE\tPROJECT\tAGENT\tENTRY")
		for _, s := range all {
			fmt.Fprintf(w, "%.*s\t%s\t%s\t%s\t%d\n",
				approval.StandingIDDigits, s.ID, s.Rule,
				cmp.Or(terminal.Escape(format.Tilde(s.Project)), "(changed or unknown)"),
				s.AgentID, s.Granted)
		}
		fmt.Fprintln(w, "To revoke one, run `bizra approve --end ID`.")
	})
}

func ageOf(call *operate.PendingCall) string {
	age := max(time.Since(call.Asked.Time()), 0)
	if age >= time.Hour {
		return fmt.Sprintf("%dh", int(age.Hours()))
	}
	return fmt.Sprintf("%dm", int(age.Minutes()))
}

type approveOptions struct {
	approverOptions

	validFor time.Duration
	deny     bool
	always   bool
	end      bool
	show     bool
	reason   string
}

// NewCmdApprove returns `bizra approve`.
func NewCmdApprove() *cobra.Command {
	opts := &approveOptions{}
	cmd := &cobra.Command{
		Use:   "approve [ID|RULE]",
		Short: "List pending approvals, or approve or deny a call",
		Args:  cli.OptionalArg("an ID"),
		Long: `Approve or deny a tool call that requires approval. Without an ID, list the pending approvals on this
machine, and those in your region that you are authorized to decide.

An ID, such as 5c1e90ab77d4-36, ends with the ledger entry of the request, so it names exactly one set of
arguments. If the agent replaces its request, the old ID no longer works.

With an ID, the command shows the call and signs your approval with your approver key. The agent can
then retry the call once within an hour, or, unless it is a payment, any number of times during the
--for period. --deny signs a rejection instead: for one day, the agent receives your --reason if it
repeats this request. It can still make a new one. The reason of an approval or a rejection is stored
as an erasable attachment, and shown by "bizra log show".

--always creates a standing approval, so that the rule no longer requires approval in the call's
project. From the project directory, you can pass a rule name instead of an ID. To list standing
approvals, run "bizra approve --always". Use --end to revoke one. For a call on this machine, --end
withdraws the call or its approval, and does not require a passphrase.

The default key is ~/.bizra/approver.key, or your login's key if you were invited as an approver. It is
encrypted because agents run as the same user and could otherwise use it. --approver-key accepts
another Ed25519 key, or a public key (*.pub) whose private key is in an SSH agent. Add that key
with "ssh-add -c" so that the SSH agent prompts you on each use.`,
		Example: `  bizra approve
  bizra approve 5c1e90ab77d4-36 --show
  bizra approve 5c1e90ab77d4-36
  bizra approve 5c1e90ab77d4-36 --for 1h --reason 'Confirmed by phone'
  bizra approve 5c1e90ab77d4-36 --deny --reason 'Refunded last week'
  bizra approve --always check-skipped
  bizra approve --end 3fa81c07d2b9`,
		RunE: opts.run,
	}

	opts.addApproverFlags(cmd)
	cmd.Flags().DurationVar(&opts.validFor, "for", 0, "approve all retries of the call for this duration")
	option.Restrict(cmd, "for", &opts.validFor, fmt.Sprintf("must be greater than 0 and at most %v", approveForMax),
		option.Between(0, approveForMax))
	cmd.Flags().BoolVar(&opts.deny, "deny", false, "reject the request, even if it is already approved")
	cmd.Flags().StringVar(&opts.reason, "reason", "", "reason for the audit log; with --deny, the agent gets it too")
	cmd.Flags().BoolVar(&opts.show, "show", false, "show the call without deciding")
	cmd.Flags().BoolVar(&opts.always, "always", false,
		"approve all calls in this project that require approval only because of this rule")
	cmd.Flags().BoolVar(&opts.end, "end", false, "revoke a standing approval, or withdraw a call made on this machine")
	cmd.MarkFlagsMutuallyExclusive("for", "deny", "always", "end", "show")
	cmd.MarkFlagsMutuallyExclusive("reason", "always", "end", "show")
	return cmd
}

func (opts *approveOptions) decision() operate.Decision {
	switch {
	case opts.deny:
		return operate.Decision{Choice: operate.DenyCall, Reason: opts.reason}
	case opts.end:
		return operate.Decision{Choice: operate.EndApproval}
	case opts.always:
		return operate.Decision{Choice: operate.ApproveAlways}
	case opts.validFor > 0:
		return operate.Decision{Choice: operate.ApproveFor, For: opts.validFor, Reason: opts.reason}
	default:
		return operate.Decision{Choice: operate.ApproveOnce, Reason: opts.reason}
	}
}

func (opts *approveOptions) run(cmd *cobra.Command, args []string) error {
	decides := opts.deny || opts.validFor > 0 || option.IsGiven(cmd, "reason")
	needsID := decides || opts.end || opts.show
	switch {
	case len(args) == 0 && needsID:
		return usage.Errorf("an ID is required: run `bizra approve` to list pending approvals")
	case len(args) == 0 && opts.always:
		return target.WithHome(listStandingApprovals)(cmd, args)
	}

	approvers, err := opts.openApprovers(cmd)
	if err != nil {
		return err
	}
	if len(args) == 0 {
		return listPendingApprovals(cmd, approvers)
	}

	if opts.end {
		if approver, call, found := approvers.FindLocal(cmd.Context(), args[0]); found {
			return opts.decideCall(cmd, approver, call)
		}
	}

	approver, call, err := approvers.Find(cmd.Context(), args[0])
	switch {
	case err == nil:
		return opts.decideCall(cmd, approver, call)
	case opts.end:
		return target.WithHome(endStandingApproval)(cmd, args)
	case opts.always && errors.Is(err, operate.ErrNotPending):
		return target.WithHome(opts.approveRule)(cmd, args)
	default:
		return opts.withAdviceOnID(err, args[0])
	}
}

// withAdviceOnID says where else to look for an id under which no call waits.
func (opts *approveOptions) withAdviceOnID(err error, id string) error {
	if !errors.Is(err, operate.ErrNotPending) {
		return err
	}

	isHex := strings.Trim(id, "0123456789abcdef") == ""
	isEntry := strings.Trim(id, "0123456789") == ""
	switch {
	case opts.loginRole == grant.Approver: // this role can neither read the log nor approve a document
		return fmt.Errorf("%w\nRun `bizra approve` to list pending approvals", err)
	case isHex && !isEntry && len(id) != wire.ShortIDDigits:
		return fmt.Errorf("%w\nIf that is the digest of a federation document, use `bizra federation approve %s`",
			err, id)
	default:
		return fmt.Errorf("%w\nRun `bizra approve` to list pending approvals, or `bizra log show %s` to see what "+
			"happened to the call",
			err, format.Shell(id))
	}
}

// decideCall shows a call, and signs the decision of the options.
func (opts *approveOptions) decideCall(
	cmd *cobra.Command, approver *operate.Approver, call *operate.PendingCall,
) (err error) {
	ctx := cmd.Context()
	decision := opts.decision()
	ask := sync.OnceValues(opts.passphraseFor(approver))

	wasHidden := call.Hidden && !opts.end
	if wasHidden {
		cli.Remark(cmd, "Your key is required to view the arguments. Unlocking it does not approve the call.")
		if err := approver.Decide(ctx, call, operate.Decision{Choice: operate.RevealCall}, ask); err != nil {
			return err
		}
		if call, err = approver.Find(ctx, call.ID); err != nil {
			return err
		}
	}

	if opts.show && cli.WantsJSON(cmd) {
		return cli.Show(cmd, call, nil)
	}
	if opts.show {
		return callview.WritePending(cmd.OutOrStdout(), call)
	}

	if err := callview.ShowForSigning(cmd, call, decision.Choice, wasHidden); err != nil {
		return err
	}
	if err := approver.Decide(ctx, call, decision, ask); err != nil {
		return err
	}

	if call.Approved() && !opts.deny && !opts.end {
		cli.Remark(cmd, "The call was already approved. Your approval replaces the earlier one.")
	}

	// Only the region knows whether this signature was the last that the call needs.
	if len(call.Missing) > 0 && decision.Choice == operate.ApproveOnce {
		now, err := approver.Find(ctx, call.ID)
		if err != nil && len(call.Missing) > 1 {
			return fmt.Errorf("the call is signed, but who else must sign is not known: %w", err)
		}
		if err == nil && len(now.Missing) > 0 {
			result := map[string]any{
				"id": call.ID, "call": call.Call, "decision": decision.Choice, "missing": now.Missing,
			}
			return cli.Showf(cmd, result, "signed: %s\nThe call still needs %s.\n",
				terminal.Escape(call.Summary), terminal.Escape(now.Needs()))
		}
	}
	return showDecided(cmd, call, decision)
}

func showDecided(cmd *cobra.Command, call *operate.PendingCall, decision operate.Decision) error {
	what := call.Summary
	if call.Local && call.Dir != "" {
		what += " in " + call.Dir
	}
	what = terminal.Escape(what)

	result := map[string]any{"id": call.ID, "call": call.Call, "decision": decision.Choice}
	switch decision.Choice {
	case operate.DenyCall:
		return cli.Showf(cmd, result, "denied: %s\nThis request can no longer be approved, and the agent "+
			"cannot repeat it for one day.\n", what)
	case operate.EndApproval:
		return cli.Showf(cmd, result, "withdrawn: %s\nIf the agent retries the call, it will require approval "+
			"again.\n", what)
	case operate.ApproveAlways:
		return cli.Showf(cmd, result, "approved always: %s in %s\nRun `bizra approve --always` to see how to revoke "+
			"this.\n",
			call.Rules[0], terminal.Escape(format.Tilde(call.Project)))
	case operate.ApproveFor:
		until := time.Now().Add(decision.For).Format("Jan 2 15:04")
		return cli.Showf(cmd, result, "approved until %s: %s\nThe agent can now retry the call.\n", until, what)
	default:
		return cli.Showf(cmd, result, "approved once: %s\nThe agent can now retry the call.\n", what)
	}
}

func endStandingApproval(cmd *cobra.Command, home *homedir.Home, args []string) error {
	if err := approval.NewManager(home).EndStanding(cmd.Context(), args[0]); err != nil {
		return err
	}
	return cli.Showf(cmd, map[string]string{"ended": args[0]}, "revoked: the rule requires approval again\n")
}

// approveRule signs a standing approval for the project of the working directory.
func (opts *approveOptions) approveRule(cmd *cobra.Command, home *homedir.Home, args []string) error {
	standing, err := approval.NewManager(home).NewStanding(args[0], settings.WorkingProject(), "")
	if err != nil {
		return err
	}
	callview.WriteStanding(cmd.ErrOrStderr(), standing.Project, standing.Rule, standing.Message)

	approver := opts.homeApprover(cmd, home)
	signer, err := approver.Unlock(cmd.Context(), opts.passphraseFor(approver))
	if err != nil {
		return err
	}
	if err := localapi.ApproveStanding(cmd.Context(), home, standing, signer); err != nil {
		return err
	}

	return cli.Showf(cmd, standing, "approved always: %s in %s\nTo revoke this, run `bizra approve --end %.*s`.\n",
		standing.Rule, terminal.Escape(format.Tilde(standing.Project)), approval.StandingIDDigits, standing.ID)
}
