package outcome

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
)

// TestTwoGoroutinesWriteOneOutcome is for `make check-race`. The index and the API share the outcome of a proof.
func TestTwoGoroutinesWriteOneOutcome(t *testing.T) {
	var shared Proof
	shared.Budget = &Budget{Tier: budget.Macro}
	shared.Fate = fate.Evaluate(&fate.Facts{}, 1)

	written := make(chan []byte)
	for range 2 {
		go func() { written <- pci.AppendObject(nil, shared.Fields) }()
	}
	if first, second := <-written, <-written; !bytes.Equal(first, second) {
		t.Errorf("one outcome was written as %s and as %s", first, second)
	}
}
