package federationcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const restartFlag = "restart-without"

// restartWithoutRegions removes the regions in --restart-without with the recovery key.
func (opts *federationProposeOptions) restartWithoutRegions(
	cmd *cobra.Command, region *client.Client, was *federation.Document,
) error {
	status, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}
	if err := opts.checkRestart(was, status); err != nil {
		return err
	}

	next := was.Without(opts.restartWithout...)
	showChanges(cmd, was, next, nil)
	opts.warnOfRestart(cmd, was, status)
	cli.Note(cmd, "The new federation document has the digest %x. Every remaining region must restart with this "+
		"digest, because regions with different ones can never merge.", next.Digest())

	unattended := usage.Errorf("review the changes above, then rerun with --yes to restart the federation")
	if agreed, err := cli.Agree(cmd, opts.yes, "Restart the federation?", unattended); !agreed {
		return cli.DeclinedError(cmd, err)
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	receipt, err := operator.Restart(cmd.Context(), next)
	if err != nil {
		return err
	}

	if len(next.Regions) > 1 {
		cli.Note(cmd, "Attestation resumes when all of these regions have run this command: %s.",
			strings.Join(next.RegionNames(), ", "))
	}
	cli.Note(cmd, "Every login must now run:  %s\n"+
		"For workstations, containers and backups, see docs/cluster/federation.md#accept-a-restart.",
		format.Command(fmt.Sprintf("bizra login --pin %x", next.Digest())))
	return signing.ShowReceipt(cmd, receipt, "version %d of the federation document is active", next.Version)
}

// warnOfRestart names the running regions that a restart removes, and the inactive ones that it keeps.
func (opts *federationProposeOptions) warnOfRestart(cmd *cobra.Command, was *federation.Document, status *wire.Status) {
	for _, name := range was.RegionNames() {
		switch isRemoved := slices.Contains(opts.restartWithout, name); {
		case isRemoved && status.IsActive(name):
			cli.Note(cmd, "WARNING: region %s is still running. It can never return with its ledger.", name)
		case !isRemoved && !status.IsActive(name):
			cli.Note(cmd, "WARNING: region %s stays, but is down or cannot vote. Attestation may need it.", name)
		}
	}
}

// checkRestart refuses flags that do not describe a restart of the node's region.
func (opts *federationProposeOptions) checkRestart(was *federation.Document, status *wire.Status) error {
	if opts.hasChanges() {
		return usage.Errorf("a restart can only remove regions: make other changes afterward")
	}
	if len(opts.restartWithout) == 0 {
		return usage.Errorf("--%s is empty: name the lost regions", restartFlag)
	}

	others := slices.DeleteFunc(was.RegionNames(), func(name string) bool { return name == status.Region })
	for _, name := range opts.restartWithout {
		if !slices.Contains(others, name) {
			return usage.Errorf("--%s: %q is not one of the other regions in version %d of the federation document "+
				"(%s). If you have already restarted this region, there is nothing left to do",
				restartFlag, name, was.Version, strings.Join(others, ", "))
		}
	}
	return nil
}

// toleranceOptions is the consent to a federation document that tolerates fewer Byzantine regions.
type toleranceOptions struct{ allowLowerTolerance bool }

func (opts *toleranceOptions) addToleranceFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&opts.allowLowerTolerance, "allow-lower-tolerance", false,
		"allow a change after which the federation tolerates fewer faulty regions")
}

// checkTolerance refuses such a document without the consent. While it is active, fewer regions can lose a lock, and
// then certify a fork even after another region has joined.
func (opts *toleranceOptions) checkTolerance(was, next *federation.Document) error {
	if opts.allowLowerTolerance || !operate.LowersFaultTolerance(was, next) {
		return nil
	}
	return usage.Errorf("this change lowers the federation's fault tolerance, and adding a region later does not " +
		"undo that risk: add the new region first with `bizra invite region`, or pass --allow-lower-tolerance")
}
