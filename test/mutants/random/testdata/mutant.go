// Package mutant disables one check at run time. It exists only in the overlay of test/mutants/random.
package mutant

import (
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
)

var (
	active, _ = strconv.Atoi(os.Getenv("MUTANT")) // numbers begin at 1
	tracePath = os.Getenv("MUTANT_TRACE")
	traced    [1 << 16]atomic.Bool // a map would fail the tests that count allocations
)

// Force returns forced if the mutant with this number is active, and otherwise value. While tracing, it records each
// mutant that would have changed the result.
func Force(number int, forced, value bool) bool {
	if number == active {
		return forced
	}
	if tracePath != "" && value != forced {
		trace(number)
	}
	return value
}

func trace(number int) {
	if traced[number].Load() || traced[number].Swap(true) {
		return
	}

	file, err := os.OpenFile(tracePath, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		panic(err)
	}
	defer file.Close()
	fmt.Fprintln(file, number)
}
