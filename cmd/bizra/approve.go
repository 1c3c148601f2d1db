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
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/localapi"
	"github.com/bizra/bizra/service/userdir"
)

const (
	approveForMax = 30 * 24 * time.Hour
	reachTimeout  = 5 * time.Second
)

type approvalsOptions struct {
	always bool
}

func newApprovalsCommand() *cobra.Command {
	opts := &approvalsOptions{}
	c := &cobra.Command{
		Use:     "approvals",
		Short:   "List the calls that wait for your approval",
		Args:    takes(),
		Example: "  bizra approvals\n  bizra approvals --always",
		RunE: withHome(func(cmd *cobra.Command, h *govern.Governor, _ []string) error {
			if opts.always {
				return listStandingApprovals(cmd, h)
			}

			all := h.WaitingCalls()
			if len(all) == 0 {
				return showf(cmd, all, "no call waits for an approval\n")
			}

			masked := make([]*govern.ApprovalRequest, len(all))
			for i, w := range all {
				masked[i] = w.Masked()
			}

			return show(cmd, masked, func(w io.Writer) {
				t := table{main: 3, optional: []string{"FOLDER", "RULE", "AGENT", "AGE"}}
				t.add("ID", "AGENT", "FOLDER", "COMMAND", "RULE", "AGE", "STATE")
				for _, w := range all {
					_, agent, _ := strings.Cut(w.AgentID, ".") // all agents here have the same prefix, the machine's name
					t.add(w.ID, agent, shortFolder(w.Folder), w.Command(), w.Rule, ageOf(w), stateOf(h, w))
				}
				t.fit(terminalWidth(cmd.OutOrStdout()))
				fmt.Fprint(w, t.text())
			})
		}),
	}

	c.Flags().BoolVar(&opts.always, "always", false, "list the standing approvals instead")
	return c
}

func listStandingApprovals(cmd *cobra.Command, h *govern.Governor) error {
	all, err := h.StandingApprovals(cmd.Context())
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
				govern.StandingIDDigits, s.ID, s.Rule, cmp.Or(visible(format.Tilde(s.Project)), "(changed or unknown)"), s.AgentID, s.Granted)
		}
		fmt.Fprintln(w, "`bizra approve --end ID` ends one.")
	})
}

func stateOf(h *govern.Governor, w *govern.ApprovalRequest) string {
	switch {
	case h.Check(w) != nil:
		return "CHANGED, do not approve"
	case w.Approved() && w.Ending:
		return "ended here, not yet in the region"
	case w.Approved() && w.Once:
		return "approved once"
	case w.Approved() && time.Until(w.Until) > 12*time.Hour:
		return "approved until " + w.Until.Local().Format("Jan 2 15:04")
	case w.Approved():
		return "approved until " + w.Until.Local().Format("15:04")
	case !w.Until.IsZero():
		return "approval expired"
	}
	return "waiting"
}

func ageOf(w *govern.ApprovalRequest) string {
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
	c := &cobra.Command{
		Use:   "approve ID|RULE",
		Short: "Let an agent make a call that waits for you",
		Args:  takes("an id from `bizra approvals`"),
		Long: `approve shows a call that a rule holds back, and signs your approval with your approver key. The agent can then repeat
the call: once within an hour, or with --for any number of times until then.

With --always, the rule that holds the call back no longer asks in the call's project. Instead of an ID, you can name a rule
in the project's folder. "bizra approvals --always" lists these standing approvals, and --end ends one.

The key is ~/.bizra/approver.key. It is encrypted, since agents run as the same user and could read it. --key names another
Ed25519 key with a passphrase, or a public key (*.pub) whose private key an SSH agent holds; add that with "ssh-add -c", so
that the SSH agent asks you each time.`,
		Example: `  bizra approve k7f2mq4x
  bizra approve k7f2mq4x --for 1h
  bizra approve k7f2mq4x --deny
  bizra approve --always check-skipped
  bizra approve --end 3fa81c07d2b9`,
		RunE: func(cmd *cobra.Command, args []string) error {
			err := withHome(opts.run)(cmd, args)
			if isHex(args[0]) && (errors.Is(err, userdir.ErrNotSetUp) || errors.Is(err, govern.ErrNotWaiting)) {
				return fmt.Errorf("%w\nIf that is the digest of a federation document, use `bizra federation approve %s`", err, args[0])
			}
			return err
		},
	}
	c.Flags().DurationVar(&opts.validFor, "for", 0, "approve every repetition of the call for this long")
	restrict(c, "for", &opts.validFor, fmt.Sprintf("it must be above 0 and at most %v", approveForMax), between(0, approveForMax))
	c.Flags().BoolVar(&opts.deny, "deny", false, "deny the call, or end its approval")
	c.Flags().BoolVar(&opts.always, "always", false, "approve every call in this project that only this rule asks about")
	c.Flags().BoolVar(&opts.end, "end", false, "end a standing approval")
	c.MarkFlagsMutuallyExclusive("for", "always", "end")
	c.MarkFlagsMutuallyExclusive("deny", "always", "end")
	c.Flags().StringVar(&opts.key, "key", "", "the approver's key file (default: "+govern.FileApprover+" in ~/.bizra)")
	return c
}

func (opts *approveOptions) run(cmd *cobra.Command, h *govern.Governor, args []string) error {
	if opts.end {
		if err := h.EndStanding(cmd.Context(), args[0]); err != nil {
			return err
		}
		return showf(cmd, map[string]string{"ended": args[0]}, "ended: the rule asks again\n")
	}

	w, err := localapi.WaitingCall(h, args[0])
	var s *govern.Standing
	if always := opts.always; always && err == nil {
		s, err = h.NewStanding(w.Rule, w.RealProject, w.ToolVersion)
	} else if always {
		s, err = h.NewStanding(args[0], govern.WorkingProject(), "")
	}

	if err != nil {
		return err
	}
	if opts.deny {
		if err := h.Refuse(cmd.Context(), w); err != nil {
			return err
		}
		return showf(cmd, w, "stopped: %s in %s\n", visible(w.Command()), visible(format.Tilde(w.Folder)))
	}

	limit := opts.validFor
	err = localapi.Approve(cmd.Context(), h, w, s, limit, userAgent(), func() (pci.Signer, error) {
		if w != nil {
			if err := describeWaiting(cmd.ErrOrStderr(), w); err != nil {
				return nil, err
			}
		}

		if s != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "project  %s\nalways   EVERY call there runs without a question by the rule %s: %s\n", visible(format.Tilde(s.Project)), s.Rule, visible(s.Message))
		}
		if s != nil && s.ToolVersion != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "only     for the tool %s, until its declaration or definition changes\n",
				visible(w.Tool))
		}

		path := cmp.Or(opts.key, h.ApproverPath())
		return localapi.OpenApprover(path, passphraseOf(path))
	})
	if err != nil {
		return err
	}
	if s != nil {
		return showf(cmd, s, "approved always: %s in %s\n`bizra approve --end %.*s` ends that.\n",
			s.Rule, visible(format.Tilde(s.Project)), govern.StandingIDDigits, s.ID)
	}

	return showf(cmd, w, "%s: %s in %s\nThe agent can repeat the call now.\n",
		stateOf(h, w), visible(w.Command()), visible(format.Tilde(w.Folder)))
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
func describeWaiting(out io.Writer, c *govern.ApprovalRequest) error {
	width := max(cmp.Or(terminalWidth(out), widthUnknown)-labelWidth, narrowest)
	var b strings.Builder
	lines := 0
	row := func(label, text string) {
		for _, line := range wrapped(visible(text), width) {
			fmt.Fprintf(&b, "%-*s%s\n", labelWidth, label, line)
			label = ""
			lines++
		}
	}

	row("agent", c.AgentID+" in "+format.Tilde(c.Folder))
	row("tool", c.Tool)
	lines = 0
	for _, m := range c.Arguments() {
		text := localapi.ArgumentText(m.Value)
		text = blankLines.ReplaceAllStringFunc(text, func(blank string) string {
			return fmt.Sprintf("\n(%d empty lines)\n", strings.Count(blank, "\n")-1)
		})
		label := "input"
		for line := range strings.SplitSeq(m.Name+": "+text, "\n") {
			row(label, line)
			label = ""
		}
	}

	if lines > screenful {
		row("length", fmt.Sprintf("The input has %d lines. Scroll up and read all of them: your approval is for the whole call.", lines))
	}

	for _, e := range c.Effects {
		row("effect", describe.To(e))
	}

	row("rule", c.Rule+": "+c.Message)
	_, err := io.WriteString(out, b.String())
	return err
}
