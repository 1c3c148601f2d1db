package regioncmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/go/operate"
)

// reopenChecklist lists what a lost entry may have taken away.
const reopenChecklist = `This gives everybody in "bizra access list" access to region %s again.
First repeat what the recovery has lost:
  - removals of operators, and changes of keys or of the constitution ("bizra federation propose"),
  - revocations of logins, tokens, agents, workstations and read replicas ("bizra access revoke"),
  - erasures of attachments ("bizra ledger erase") and of memories ("bizra memory forget"),
  - removals from teams ("bizra agent teams") and the region's own rules ("bizra constitution apply"),
  - removals of children ("bizra federation child remove") and ends of standing approvals ("bizra approve --end").`

type reopenOptions struct {
	target.Options
	signing.OperatorOptions

	yes bool
}

func newCmdReopen() *cobra.Command {
	opts := &reopenOptions{}
	cmd := &cobra.Command{
		Use:   "reopen",
		Short: "Let a recovered region serve everybody again",
		Args:  cli.ExactArgs(),
		Long: `A recovery can lose revocations and erasures, so a recovered region serves only operators. Agents keep
their records, and submit them later. With reopen, you confirm that you have repeated what was lost.

One operator is enough. The recovery key cannot reopen a region, but it can add an operator.`,
		Example: "  bizra region reopen",
		RunE:    opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddOperatorFlags(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "reopen without asking")
	return cmd
}

func (opts *reopenOptions) run(cmd *cobra.Command, _ []string) error {
	region, err := opts.DialChecked(cmd)
	if err != nil {
		return err
	}

	// A node that is starting would not report the recovery yet. This read waits until it has the current state.
	if _, err := region.Federation(cmd.Context()); err != nil {
		return err
	}
	status, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}
	if status.Recovery == nil || !status.Recovery.OperatorsOnly {
		return cli.Showf(cmd, struct{}{}, "region %s is already open\n", status.Region)
	}

	cli.Note(cmd, reopenChecklist, status.Region)
	unattended := usage.Errorf("nothing changed: confirm with --yes")
	if agreed, err := cli.Agree(cmd, opts.yes, "Have you repeated all of that?", unattended); !agreed {
		return cli.Declined(cmd, err)
	}
	return opts.AsOperator(cmd, region, operate.Reopen(status.Recovery), "region %s is open again", status.Region)
}
