// Package regioncmd implements `bizra region`, which changes the voters of a region, and recovers it.
package regioncmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
)

// NewCmdRegion returns `bizra region`.
func NewCmdRegion() *cobra.Command {
	return cli.Group("region", "Transfer the leadership of a region, and recover it",
		`"bizra invite voter" adds voters, and "bizra access revoke" removes one. If a voter lost its disk, never start
it again with its old key: replace it with "bizra invite voter --replace NAME".

An operator signs each change. The region makes one change at a time, and the command waits until the change is
complete.`,
		`  bizra region transfer-leader eu-3`,
		newCmdTransferLeader(),
		newCmdRecover(),
		newCmdReopen(),
		newCmdLock(),
	)
}
