package main

import "github.com/spf13/cobra"

func newLedgerCommand() *cobra.Command {
	return group("ledger", "Watch, audit, back up and restore a ledger, and erase texts", "",
		`  bizra ledger watch
  bizra ledger audit
  bizra ledger backup --out /backups/eu`,
		newEventsCommand(), newAuditCommand(), newBackupCommand(), newRestoreCommand(), newTextEraseCommand(),
		newPurgeCommand())
}
