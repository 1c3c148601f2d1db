// Command bizra-sim simulates a whole federation, by default with 10,000 nodes, in one process and in virtual time. It
// reports how fast certificates form and spread, what they cost, and whether every invariant holds while nodes crash,
// links fail and regions lie.
//
// Exit codes: 0 no invariant was broken; 1 an invariant was broken, or the run failed or was interrupted; 2 invalid
// arguments.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

func main() { os.Exit(mainCode()) }

// mainCode returns the exit code, so that deferred calls run before the process exits.
func mainCode() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process at once
	return run(ctx, os.Args[1:], os.Stdout, os.Stderr)
}
