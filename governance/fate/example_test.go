package fate_test

import (
	"fmt"

	"github.com/bizra/bizra/governance/fate"
)

// A call is signed as a read, but the leader finds that its command deletes a file.
func ExampleEvaluate() {
	facts := fate.Facts{Input: fate.InputAnalyzed, HidesEffect: true, ClaimedSNR: 1, MeasuredSNR: fate.NotMeasured}
	decision := fate.Evaluate(&facts, 0.95)

	fmt.Println("passed:", decision.Passed)
	for _, score := range decision.Scores.All() {
		if score.Measured() {
			fmt.Printf("%s %v, by the %v: %s\n", score.Name, score.Value, score.By, score.Reason.Phrase())
		}
	}
	// Output:
	// passed: false
	// fidelity 0, by the leader: the call declares no change, but makes one
	// accountability 1, by the region: the circuit breaker is closed
	// ethics 1, by the region: no rule blocks the call
}
