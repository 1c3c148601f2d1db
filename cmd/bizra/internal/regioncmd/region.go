// Package regioncmd implements `bizra region`, which changes the voters of a region, and recovers it.
package regioncmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
)

// NewCmdRegion returns `bizra region`.
func NewCmdRegion() *cobra.Command {
	return cli.Group("region", "Transfer leadership or recover a region",
		`Transfer leadership or recover a region. Each change must be signed by an operator. The region
applies one change at a time, and the command waits for it to complete.

To add or remove voters, use "bizra invite voter" and "bizra access revoke". If a voter loses its
disk, never restart it with its old key. Replace it with "bizra invite voter --replace NAME".`,
		`  bizra region transfer-leader eu-3`,
		newCmdTransferLeader(),
		newCmdRecover(),
		newCmdReopen(),
		newCmdLock(),
	)
}
