package regioncmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/outcome"
)

// reopenChecklist lists what a lost entry may have taken away.
const reopenChecklist = `This restores access to region %s for everyone in "bizra access list".
First reapply any changes that were lost in the recovery:
  - operator removals, key changes and constitution changes ("bizra federation propose")
  - revocations of logins, tokens, agents, workstations and read replicas ("bizra access revoke")
  - revocations and rotations of reusable invitations ("bizra access revoke", "bizra invite agent")
  - erasures of attachments ("bizra ledger erase") and memories ("bizra memory forget")
  - team removals ("bizra agent teams") and region rules ("bizra constitution apply")
  - child removals ("bizra federation child remove") and revoked standing approvals ("bizra approve --end")
Calls that are approved but not recorded will be rejected, because they may already have run.`

type reopenOptions struct {
	target.Options
	signing.OperatorOptions

	yes bool
}

func newCmdReopen() *cobra.Command {
	opts := &reopenOptions{}
	cmd := &cobra.Command{
		Use:   "reopen",
		Short: "Restore access to a recovered region",
		Args:  cli.ExactArgs(),
		Long: `Restore access to a recovered region. Because recovery can lose revocations and erasures, a
recovered region serves only operators until you confirm that you have reapplied them. In the
meantime, agents queue their records and submit them later.

In a multi-region federation, the other regions must readmit the region first.

A single operator can reopen a region. The recovery key cannot reopen a region, but you can use
the key to add an operator.`,
		Example: "  bizra region reopen",
		RunE:    opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddOperatorFlags(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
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

	if status.Recovery.NeedsReadmission {
		return fmt.Errorf("region %s cannot reopen until it has been readmitted: run `bizra status` to see what "+
			"it is waiting for", status.Region)
	}

	cli.Note(cmd, reopenChecklist, status.Region)
	if key := status.LimitKey; key != nil && key.Lost {
		cli.Note(cmd, "The key of the limits is lost, so every call exceeds the limits with `each`: %s.",
			outcome.RestartLimitsAdvice(key.Digest))
	}

	unattended := usage.Errorf("nothing changed: confirm with --yes")
	if agreed, err := cli.Agree(cmd, opts.yes, "Have you reapplied all of these changes?", unattended); !agreed {
		return cli.DeclinedError(cmd, err)
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	receipt, err := operator.Reopen(cmd.Context(), status.Recovery)
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, receipt, "region %s is open again", status.Region)
}
