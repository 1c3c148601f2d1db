// Package ledgercmd implements `bizra ledger`, which watches, audits and backs up a ledger, and erases attachments.
package ledgercmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
)

// NewCmdLedger returns `bizra ledger`.
func NewCmdLedger() *cobra.Command {
	return cli.Group("ledger", "Watch, audit and back up a ledger, or erase attachments", "",
		`  bizra ledger watch
  bizra ledger audit
  bizra ledger backup --out /backups/eu`,
		newCmdWatch(), newCmdAudit(), newCmdBackup(), newCmdErase(), newCmdPurge())
}
