package fate_test

import (
	"fmt"

	"github.com/bizra/bizra/fsm/fate"
)

// An operation is refused, corrected as the verdict says, and passes.
func Example() {
	policy, err := fate.New(fate.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}

	operation := fate.Operation{
		Name: "file_edit", Type: "read", Undeclared: []string{"write"}, HasInput: true, SNR: 0.97, HasSNR: true,
		HasExecutionID: true, HasTimestamp: true, HasTrace: true,
	}
	verdict := policy.Judge(&operation)
	fmt.Printf("passed %t with %.3f, weakest %v\n", verdict.Passed, verdict.Composite, verdict.Weakest)
	for _, gap := range verdict.Gaps {
		fmt.Printf("%v (then %.3f, required %t)\n", gap, gap.Composite, gap.Required)
	}

	operation.Type = "write"
	operation.Undeclared = nil
	operation.HasDescription = true
	verdict = policy.Judge(&operation)
	fmt.Printf("passed %t with %.3f\n", verdict.Passed, verdict.Composite)
	// Output:
	// passed false with 0.000, weakest fidelity
	// fidelity: the operation's type does not cover what it does: write (then 0.786, required true)
	// transparency: give a description or a rationale (then 0.970, required true)
	// passed true with 0.970
}

// A policy can use the weighted geometric mean.
func ExampleNew() {
	policy, err := fate.New(fate.Config{Rule: fate.Geometric, Weights: [4]float64{1, 1, 1, 3}, Threshold: 0.9})
	if err != nil {
		fmt.Println(err)
		return
	}
	scores := fate.Scores{Fidelity: 0.7, Accountability: 1, Transparency: 1, Ethics: 0.99}
	composite := policy.Composite(scores)
	fmt.Printf("%.4f %t\n", composite, policy.Passes(composite))
	// Output:
	// 0.9376 true
}
