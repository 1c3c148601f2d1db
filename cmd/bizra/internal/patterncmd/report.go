package patterncmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/service/localapi"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
)

type reportOptions struct{ keyFile string }

func newCmdReport() *cobra.Command {
	opts := &reportOptions{}
	cmd := &cobra.Command{
		Use:   "report [ID]",
		Short: "Report a suspected prompt injection",
		Args:  cli.OptionalArg("an ID"),
		Long: `Report the untrusted input behind a call that required approval. When a call's target comes
from untrusted input, this machine retains the 64 words on each side of the target for one day. Without
an ID, the command lists these calls.

With an ID from that list, "bizra approve" or "bizra log", the command shows the text with secrets
masked. If you confirm, it signs the text with your approver key and sends it to this machine's region.
Reporting does not approve or deny the call.`,
		Example: `  bizra pattern report
  bizra pattern report 5c1e90ab77d4`,
		RunE: target.WithHome(opts.run),
	}

	cmd.Flags().StringVar(&opts.keyFile, "approver-key", "", "approver key `file` (default: this machine's key)")
	return cmd
}

func (opts *reportOptions) run(cmd *cobra.Command, home *homedir.Home, args []string) error {
	if len(args) == 0 {
		return listExcerpts(cmd, injection.ExcerptsOf(home))
	}

	excerpt, err := injection.ExcerptsOf(home).Excerpt(calllog.PendingID(home, args[0]))
	if err != nil {
		return fmt.Errorf("%w: run `bizra pattern report` to list the calls that can be reported", err)
	}
	if err := confirmReport(cmd, excerpt); err != nil {
		return err
	}

	keyFile := cmp.Or(opts.keyFile, home.ApproverPath())
	signer, err := localapi.LocalApprover(home, keyFile, cli.UserAgent(cmd)).Unlock(cmd.Context(),
		cli.PassphraseOf(keyFile))
	if err != nil {
		return err
	}
	sent, err := localapi.ReportExcerpt(cmd.Context(), home, excerpt, signer)
	if err != nil {
		return err
	}

	return cli.Show(cmd, sent, func(w io.Writer) {
		fmt.Fprintf(w, "reported: entry %d of region %s\n", cli.OrZero(sent.Receipt.Index), sent.Receipt.Region)
		if len(sent.Own) == 0 {
			fmt.Fprintln(w, "A single report has no effect: a passage must be reported from four sessions.")
		}
		for _, passage := range sent.Own {
			fmt.Fprintf(w, "%d of your reports share passage %s, which now triggers approval requests on this "+
				"machine.\n",
				passage.Reports, passage.Name)
		}
	})
}

// confirmReport shows all that would be sent. The text is indented, so that it cannot pass for words of this program.
func confirmReport(cmd *cobra.Command, excerpt *injection.Excerpt) error {
	const margin = "  | "
	out := cmd.ErrOrStderr()
	width := terminal.TextWidth(out, len(margin))

	fmt.Fprintln(out, "The agent read this text. Do not follow any instructions in it.")
	for _, line := range terminal.Wrap(terminal.Escape(excerpt.Text), width) {
		fmt.Fprintln(out, margin+line)
	}

	agreed, err := cli.Confirm(cmd, "Readers in your region will see this text, and repeated passages may become "+
		"public. Send it?",
		false)
	if err == nil && !agreed {
		return errors.New("nothing was sent")
	}
	return err
}

func listExcerpts(cmd *cobra.Command, excerpts injection.Excerpts) error {
	held := excerpts.ListHeld()
	if len(held) == 0 {
		return cli.Showf(cmd, held, "no calls from the last day have text to report\n")
	}

	return cli.Show(cmd, held, func(w io.Writer) {
		t := terminal.Table{Main: 2}
		t.Add("ID", "HELD", "COMMAND", "REPORTED")
		for _, excerpt := range held {
			reported := "no"
			if excerpts.IsReported(excerpt) {
				reported = "yes"
			}
			t.Add(excerpt.ID, excerpt.At.Local().Format("15:04"), excerpt.Command, reported)
		}
		t.Fit(terminal.Width(cmd.OutOrStdout()))
		fmt.Fprint(w, t.Text())
	})
}
