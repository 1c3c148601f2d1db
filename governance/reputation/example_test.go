package reputation_test

import (
	"fmt"

	"github.com/bizra/bizra/governance/reputation"
)

// A burst of violations opens an agent's circuit breaker. It closes again after some minutes without one.
func Example() {
	const minute = 1000 // of log time
	breaker := reputation.Breaker{OpenBelow: 0.5, CloseAt: 0.6}

	history := reputation.Clean()
	violations := 0
	for !history.At(minute, breaker).Open {
		history.Penalize(minute, breaker)
		violations++
	}
	fmt.Println("open after", violations, "violations")

	closes := history.At(minute, breaker).Closes
	fmt.Println("open", closes-minute, "minutes later:", history.At(closes, breaker).Open)
	// Output:
	// open after 29 violations
	// open 15 minutes later: false
}
