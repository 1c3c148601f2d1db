package callindex

import (
	"testing"

	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func TestKeys_ListsHeldStepUnderFATE(t *testing.T) {
	held := &entry.Entry{Envelope: &pci.Envelope{}}
	held.Outcome.Code = pci.RejectFateViolation
	held.Outcome.Reason = outcome.ReasonApprovalNeeded
	held.Outcome.Fate = &fate.Decision{}

	if gate := Keys(held).Gate; gate != wire.GateFATE {
		t.Errorf("a held step with scores is listed under the gate %s, want fate", gate)
	}
}
