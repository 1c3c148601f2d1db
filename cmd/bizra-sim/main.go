// Command bizra-sim simulates a whole federation, by default with 10,000 nodes, in one process and in virtual time. It
// reports how fast certificates form and spread, what they cost, and whether every invariant holds while nodes crash,
// links fail and regions lie.
//
// Exit codes: 0 no invariant was broken; 1 an invariant was broken, or the run failed or was interrupted; 2 invalid
// arguments.
package main

import (
	"os"

	"github.com/bizra/bizra/cmd/bizra-sim/internal/commands"
)

// version is set by the linker.
var version = "dev"

func main() { os.Exit(commands.Main(version)) }
