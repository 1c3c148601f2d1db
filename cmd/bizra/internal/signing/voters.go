package signing

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/sdk/go/operate"
)

// VoterOptions are shared by all changes of voters.
type VoterOptions struct {
	target.Options
	OperatorOptions

	Timeout time.Duration
}

// AddVoterFlags adds the flags of a change of voters. It returns cmd.
func (opts *VoterOptions) AddVoterFlags(cmd *cobra.Command) *cobra.Command {
	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	cmd.Flags().DurationVar(&opts.Timeout, "timeout", 5*time.Minute,
		"maximum time to wait for the change; a new voter must catch up first")
	option.Restrict(cmd, "timeout", &opts.Timeout, "must be greater than 0", option.AtLeast[time.Duration](1))
	return cmd
}

// ChangeVoters signs and submits a change, and waits until the region's configuration shows it. what and result
// describe it before and after.
func (opts *VoterOptions) ChangeVoters(cmd *cobra.Command, named operate.VoterChange, what, result string) error {
	region, err := opts.Dial(cmd, target.ReadRetriesMax)
	if err != nil {
		return err
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	ctx, cancel := cli.WithTimeout(cmd, opts.Timeout)
	defer cancel()

	status, err := region.Status(ctx)
	if err != nil {
		return err
	}

	change, err := operator.ResolveVoterChange(named, status)
	if err != nil {
		return err
	}

	cli.Note(cmd, "1/2 submitting: %s", what)
	r, err := operator.Do(ctx, change.Action())
	if err != nil {
		return err
	}

	cli.Note(cmd, "2/2 recorded as entry %d; waiting for the voters to change", cli.OrZero(r.Index))
	if err := operator.AwaitVoterChange(ctx, change); err != nil {
		return fmt.Errorf(
			"%s: the change was recorded but has not completed: %w. The region will complete it later; run `bizra "+
				"status` to track progress",
			what, err)
	}
	if change.Leaves != "" {
		cli.Note(cmd, "Stop %s and destroy its disk, which contains the region's keys.", named.Leaves)
	}

	return ShowReceipt(cmd, r, "%s", result)
}
