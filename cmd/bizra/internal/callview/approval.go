package callview

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// ShowForSigning shows what a person is about to sign. Typing the passphrase is their consent, unless they did that
// before.
func ShowForSigning(cmd *cobra.Command, call *operate.PendingCall, step operate.Choice, keyIsOpen bool) error {
	if err := call.Check(step); err != nil || step == operate.EndApproval {
		return err
	}
	if err := WritePending(cmd.ErrOrStderr(), call); err != nil {
		return err
	}
	if step == operate.ApproveAlways {
		WriteStanding(cmd.ErrOrStderr(), call.Project, call.Rules[0], call.Message)
	}
	if !keyIsOpen || step == operate.DenyCall {
		return nil
	}

	agreed, err := cli.Confirm(cmd, "Approve this call?", false)
	if err == nil && !agreed {
		return errors.New("no decision was made: the call is still pending approval")
	}
	return err
}

const (
	labelReport = "text" // of the only row that suggests a command
	labelWidth  = 9
	screenful   = 20 // lines of input; the beginning of a longer one may have scrolled away
)

var blankLines = regexp.MustCompile(`\n(\s*\n){2,}`)

// WritePending shows a call to the person who approves it. It shows the whole input, because the end of a command
// matters as much as its beginning. An agent's text can neither imitate nor hide the important parts: the first column
// has only labels of this program, and the effects and the rule come last.
func WritePending(out io.Writer, call *operate.PendingCall) error {
	width := terminal.TextWidth(out, labelWidth)
	var page strings.Builder
	lines := 0
	row := func(label, text string) {
		wrap := terminal.Wrap
		if label == labelReport {
			wrap = terminal.WrapProse
		}
		for _, line := range wrap(format.Escape(text), width) {
			fmt.Fprintf(&page, "%-*s%s\n", labelWidth, label, line)
			label = ""
			lines++
		}
	}

	row("agent", strings.TrimSuffix(call.AgentID+" in "+call.Dir, " in "))
	if call.Owner == describe.SharedOwner {
		row("owner", "none (the agent registered itself)")
	} else if !call.Local {
		row("owner", call.Owner)
	}
	row("tool", call.Tool)
	if call.IsRepeat() {
		row("REPEAT", call.DescribeEarlier())
	} else if call.Retries != 0 {
		row("retry", call.DescribeEarlier())
	}

	lines = 0
	for _, fact := range call.Context {
		row("context", fact.Name+": "+fact.Text)
	}
	for _, argument := range call.Input {
		text := blankLines.ReplaceAllStringFunc(argument.Text, func(blank string) string {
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
			fmt.Sprintf("The input has %d lines. Scroll up and review all of them, because your approval applies to "+
				"the whole call.",
				lines))
	}

	describeTerms(call, row)
	_, err := io.WriteString(out, page.String())
	return err
}

// describeTerms adds the rows that the region knows.
func describeTerms(call *operate.PendingCall, row func(label, text string)) {
	for _, amount := range call.Counted() {
		row("counts", amount.Name+": "+amount.Text)
	}

	// Different effects can have the same description, or differ only in that one is permanent.
	var effects []string
	for _, e := range call.Effects {
		effects = append(effects, describe.EffectInfinitive(e))
	}
	for i, text := range effects {
		if !slices.Contains(effects[:i], text) && !slices.Contains(effects, text+" permanently") {
			row("effect", text)
		}
	}

	rules := cmp.Or(strings.Join(call.Rules, ", "), "a rule on the agent's machine")
	row("rule", strings.TrimSuffix(rules+": "+call.Message, ": "))
	if len(call.By) > 0 {
		row("needs", call.Needs())
	}
	if len(call.Signed) > 0 {
		row("signed", strings.Join(outcome.Signers(call.Signed), ", "))
	}
	if call.State != outcome.RequestPending {
		row("state", strings.TrimSuffix(ApprovalState(call)+" by "+cmp.Or(call.ApprovedBy, call.Approver), " by "))
	}
	if call.Reason != "" {
		row("reason", call.Reason)
	}
	if call.Origins != "" {
		row("origin", call.Origins)
	}
	if call.Excerpt != "" {
		row(labelReport, "`bizra pattern report "+call.ID+"` shows the untrusted input that mentions the call's "+
			"target.")
	}
	if earlier := describe.EqualCalls(call.Equal, time.Now()); earlier != "" {
		row("EARLIER", earlier)
	}
	if warning := cmp.Or(call.Warning, call.Outdated); warning != "" {
		row("WARNING", warning)
	}
}

// WriteStanding shows a standing approval to the person who is about to sign it.
func WriteStanding(out io.Writer, project, rule, message string) {
	fmt.Fprintf(out, "project  %s\nalways   EVERY call in this project will run without approval under rule %s\n",
		format.Escape(format.Tilde(project)), format.Escape(strings.TrimSuffix(rule+": "+message, ": ")))
}

// ApprovalState says in a few words what has been decided about a call that requires approval.
func ApprovalState(call *operate.PendingCall) string {
	until := call.Until.Time().Local()
	switch {
	case call.Approved() && call.Once:
		return "approved once"
	case call.Approved() && time.Until(until) > 12*time.Hour:
		return "approved until " + until.Format("Jan 2 15:04")
	case call.Approved():
		return "approved until " + until.Format("15:04")
	case call.State != outcome.RequestPending:
		return string(call.State)
	case call.NeedsOtherKey, len(call.Signed) > 0:
		return "waiting for " + call.Needs()
	case call.Warning != "":
		return "cannot be approved here"
	case call.Equal != nil && !call.Equal.Unknown:
		return "waiting; " + describe.EqualCalls(call.Equal, time.Now())
	case call.Equal != nil && call.Equal.At != "": // the region got new keys
		return "waiting; an identical call may have run"
	}
	return "waiting"
}
