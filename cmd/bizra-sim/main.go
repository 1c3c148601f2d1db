// Command bizra-sim simulates an entire federation (10,000 nodes by default) in a single process using virtual time. It
// reports certificate latency, propagation time and cost, and checks that every invariant holds under node crashes,
// link failures and Byzantine regions.
//
// It exits with status 0 if no invariant was violated, 1 if an invariant was violated or the run failed or was
// interrupted, and 2 if the arguments are invalid.
package main

import (
	"os"

	"github.com/bizra/bizra/cmd/bizra-sim/internal/commands"
)

// version is set by the linker.
var version = "dev"

func main() { os.Exit(commands.Main(version)) }
