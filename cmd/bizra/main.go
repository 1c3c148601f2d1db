// Command bizra runs a federation node and provides the CLI for users and operators.
//
// Exit codes: 0 success, 1 failure, 2 usage error, 3 rejected, 4 another operator's signature is required, 5 a backup
// is out of date, 6 the node's data directory is stale or corrupted.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/cobra"
	_ "golang.org/x/crypto/x509roots/fallback" // for images without certificate authorities

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
)

var version string // set by the linker in a release

func main() { os.Exit(mainCode()) }

// mainCode returns the exit code, so that deferred calls run before the process exits.
func mainCode() int {
	// With little memory, as in a small container, collect garbage more often, so that the system does not kill a busy
	// node.
	_, _ = memlimit.Set()
	cobra.EnableCommandSorting = false // the help lists commands in the order in which people need them

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	return root.Run(ctx, version, os.Args[1:], terminal.NewInput(ctx, os.Stdin), os.Stdout, os.Stderr)
}
