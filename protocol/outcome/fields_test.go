package outcome

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
)

// The call index and the API encode the same outcome concurrently. This test is meant for `make check-race`.
func TestProof_ConcurrentEncodingIsRaceFree(t *testing.T) {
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
