// Command bizra-lake keeps a region's ledger as an Apache Iceberg table, and verifies such a table.
//
// Exit codes: 0 success, 1 failure, 2 wrong usage, 3 the table or the ledger is not valid.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/bizra/bizra/storage/lake/cmd/bizra-lake/internal/root"
)

// version is set by the linker.
var version = "dev"

func main() {
	_, _ = memlimit.Set() // collect garbage more often in a small container

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := root.Run(ctx, version, os.Args[1:], os.Stdout, os.Stderr)
	stop()

	os.Exit(code)
}
