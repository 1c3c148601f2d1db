// Command bizra-lake exports a region's ledger to an Apache Iceberg table and verifies the table.
//
// Exit codes: 0 success, 1 failure, 2 usage error, 3 the table or ledger is invalid.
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
