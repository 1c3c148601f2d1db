package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/localapi"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/userdir"
)

const (
	approveForMax = 30 * 24 * time.Hour
	reachTimeout  = 5 * time.Second
)

// list prints the calls that wait, or the standing approvals.
func (opts *approveOptions) list(cmd *cobra.Command, gov *govern.Governor, _ []string) error {
	if opts.deny || opts.end || opts.validFor > 0 {
		return usagef("the ID is missing: `bizra approve` lists the calls that wait")
	}
	if opts.always {
		return listStandingApprovals(cmd, gov)
	}

	all := gov.Approvals().WaitingCalls()
	if len(all) == 0 {
		return showf(cmd, all, "no call waits for an approval\n")
	}

	masked := make([]*approval.Request, len(all))
	for i, w := range all {
		masked[i] = w.Masked()
	}

	return show(cmd, masked, func(w io.Writer) {
		t := table{main: 3, optional: []string{"FOLDER", "RULE", "AGENT", "AGE"}}
		t.add("ID", "AGENT", "FOLDER", "COMMAND", "RULE", "AGE", "STATE")
		for _, request := range all {
			// All agents here have the same prefix, the machine's name.
			agent := request.AgentID[strings.Index(request.AgentID, ".")+1:]
			t.add(request.ID, agent, shortFolder(request.Folder), request.Command(), request.Rule, ageOf(request),
				stateOf(gov, request))
		}
		t.fit(terminalWidth(cmd.OutOrStdout()))
		fmt.Fprint(w, t.text())
	})
}

func listStandingApprovals(cmd *cobra.Command, gov *govern.Governor) error {
	all, err := gov.Approvals().StandingApprovals(cmd.Context())
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return showf(cmd, all, "there is no standing approval\n")
	}

	return show(cmd, all, func(w io.Writer) {
		fmt.Fprintln(w, "ID\tRULE\tPROJECT\tAGENT\tENTRY")
		for _, s := range all {
			fmt.Fprintf(w, "%.*s\t%s\t%s\t%s\t%d\n",
				approval.StandingIDDigits, s.ID, s.Rule,
				cmp.Or(visible(format.Tilde(s.Project)), "(changed or unknown)"),
				s.AgentID, s.Granted)
		}
		fmt.Fprintln(w, "`bizra approve --end ID` ends one.")
	})
}

func stateOf(gov *govern.Governor, request *approval.Request) string {
	switch {
	case gov.Approvals().Check(request) != nil:
		return "CHANGED, do not approve"
	case request.Approved() && request.Ending:
		return "ended here, not yet in the region"
	case request.Approved() && request.Once:
		return "approved once"
	case request.Approved() && time.Until(request.Until) > 12*time.Hour:
		return "approved until " + request.Until.Local().Format("Jan 2 15:04")
	case request.Approved():
		return "approved until " + request.Until.Local().Format("15:04")
	case !request.Until.IsZero():
		return "approval expired"
	}
	return "waiting"
}

func ageOf(w *approval.Request) string {
	at, err := time.Parse(time.RFC3339, w.At)
	if err != nil {
		return "-"
	}
	age := time.Since(at)
	if age >= time.Hour {
		return fmt.Sprintf("%dh", int(age.Hours()))
	}
	return fmt.Sprintf("%dm", int(age.Minutes()))
}

type approveOptions struct {
	validFor time.Duration
	deny     bool
	always   bool
	end      bool
	key      string
}

func newApproveCommand() *cobra.Command {
	opts := &approveOptions{}
	cmd := &cobra.Command{
		Use:   "approve [ID|RULE]",
		Short: "List the calls that wait for you, or let an agent make one",
		Args:  takesAtMost("an id"),
		Long: `Without an ID, approve lists the calls that wait.

With one, it shows a call that a rule holds back, and signs your approval with your approver key. The agent
can then repeat the call: once within an hour, or with --for any number of times until then.

With --always, the rule that holds the call back no longer asks in the call's project. Instead of an ID, you can name
a rule in the project's folder. "bizra approve --always" lists these standing approvals, and --end ends one.

The key is ~/.bizra/approver.key. It is encrypted, since agents run as the same user and could read it. --key names
another Ed25519 key with a passphrase, or a public key (*.pub) whose private key an SSH agent holds; add that with
"ssh-add -c", so that the SSH agent asks you each time.`,
		Example: `  bizra approve
  bizra approve k7f2mq4x
  bizra approve k7f2mq4x --for 1h
  bizra approve k7f2mq4x --deny
  bizra approve --always check-skipped
  bizra approve --end 3fa81c07d2b9`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return withHome(opts.list)(cmd, args)
			}

			err := withHome(opts.run)(cmd, args)
			if isHex(args[0]) && (errors.Is(err, userdir.ErrNotSetUp) || errors.Is(err, approval.ErrNotWaiting)) {
				return fmt.Errorf(
					"%w\nIf that is the digest of a federation document, use `bizra federation approve %s`",
					err, args[0])
			}
			return err
		},
	}
	cmd.Flags().DurationVar(&opts.validFor, "for", 0, "approve every repetition of the call for this long")
	restrict(cmd, "for", &opts.validFor, fmt.Sprintf("it must be above 0 and at most %v", approveForMax),
		between(0, approveForMax))
	cmd.Flags().BoolVar(&opts.deny, "deny", false, "deny the call, or end its approval")
	cmd.Flags().BoolVar(&opts.always, "always", false,
		"approve every call in this project that only this rule asks about")
	cmd.Flags().BoolVar(&opts.end, "end", false, "end a standing approval")
	cmd.MarkFlagsMutuallyExclusive("for", "always", "end")
	cmd.MarkFlagsMutuallyExclusive("deny", "always", "end")
	cmd.Flags().StringVar(&opts.key, "key", "",
		"the approver's key file (default: "+settings.FileApprover+" in ~/.bizra)")
	return cmd
}

func (opts *approveOptions) run(cmd *cobra.Command, gov *govern.Governor, args []string) error {
	if opts.end {
		if err := gov.Approvals().EndStanding(cmd.Context(), args[0]); err != nil {
			return err
		}
		return showf(cmd, map[string]string{"ended": args[0]}, "ended: the rule asks again\n")
	}

	request, err := localapi.WaitingCall(gov, args[0])
	var standing *approval.StandingApproval
	if opts.always {
		// The argument is the id of a waiting call, or else the name of a rule. In the second case, request stays nil.
		if err == nil {
			standing, err = gov.Approvals().NewStanding(request.Rule, request.RealProject, request.ToolVersion)
		} else {
			standing, err = gov.Approvals().NewStanding(args[0], settings.WorkingProject(), "")
		}
	}
	if err != nil {
		return err
	}
	if opts.deny {
		if err := gov.Approvals().Refuse(cmd.Context(), request); err != nil {
			return err
		}
		return showf(cmd, request, "denied: %s in %s\n",
			visible(request.Command()), visible(format.Tilde(request.Folder)))
	}

	openApprover := func() (pci.Signer, error) {
		if err := describeApproval(cmd.ErrOrStderr(), request, standing); err != nil {
			return nil, err
		}
		path := cmp.Or(opts.key, gov.ApproverPath())
		return localapi.OpenApprover(path, passphraseOf(path))
	}
	err = localapi.Approve(cmd.Context(), gov, request, standing, opts.validFor, userAgent(), openApprover)
	if err != nil {
		return err
	}
	if standing != nil {
		return showf(cmd, standing, "approved always: %s in %s\n`bizra approve --end %.*s` ends that.\n",
			standing.Rule, visible(format.Tilde(standing.Project)), approval.StandingIDDigits, standing.ID)
	}

	return showf(cmd, request, "%s: %s in %s\nThe agent can repeat the call now.\n",
		stateOf(gov, request), visible(request.Command()), visible(format.Tilde(request.Folder)))
}

// describeApproval shows what a person is about to sign. Either the request or the standing approval may be nil.
func describeApproval(out io.Writer, request *approval.Request, standing *approval.StandingApproval) error {
	if request != nil {
		if err := describeWaiting(out, request); err != nil {
			return err
		}
	}

	if standing != nil {
		fmt.Fprintf(out, "project  %s\nalways   EVERY call there runs without a question by the rule %s: %s\n",
			visible(format.Tilde(standing.Project)), standing.Rule, visible(standing.Message))
	}
	if standing != nil && standing.ToolVersion != "" {
		fmt.Fprintf(out, "only     for the tool %s, until its declaration or definition changes\n",
			visible(request.Tool))
	}
	return nil
}

const (
	labelWidth   = 9
	narrowest    = 20  // columns of text
	widthUnknown = 100 // columns, if the output is not a terminal
	screenful    = 20  // lines of input; the beginning of a longer one may have scrolled away
)

var blankLines = regexp.MustCompile(`\n(\s*\n){2,}`)

// describeWaiting shows a call to the person who approves it. It shows the whole input, because the end of a command
// matters as much as its beginning. An agent's text can neither imitate nor hide the important parts: the first column
// has only labels of this program, and the effects and the rule come last.
func describeWaiting(out io.Writer, request *approval.Request) error {
	width := max(cmp.Or(terminalWidth(out), widthUnknown)-labelWidth, narrowest)
	var page strings.Builder
	lines := 0
	row := func(label, text string) {
		for _, line := range wrapped(visible(text), width) {
			fmt.Fprintf(&page, "%-*s%s\n", labelWidth, label, line)
			label = ""
			lines++
		}
	}

	row("agent", request.AgentID+" in "+format.Tilde(request.Folder))
	row("tool", request.Tool)
	lines = 0
	for _, argument := range request.Arguments() {
		text := localapi.ArgumentText(argument.Value)
		text = blankLines.ReplaceAllStringFunc(text, func(blank string) string {
			return fmt.Sprintf("\n(%d empty lines)\n", strings.Count(blank, "\n")-1)
		})
		label := "input"
		for line := range strings.SplitSeq(argument.Name+": "+text, "\n") {
			row(label, line)
			label = ""
		}
	}

	if lines > screenful {
		row("length",
			fmt.Sprintf("The input has %d lines. Scroll up and read all of them: your approval is for the whole call.",
				lines))
	}

	for _, e := range request.Effects {
		row("effect", describe.To(e))
	}

	row("rule", request.Rule+": "+request.Message)
	_, err := io.WriteString(out, page.String())
	return err
}
