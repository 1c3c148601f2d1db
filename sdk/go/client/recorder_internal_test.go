package client

import (
	"testing"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// recorderAt returns a recorder without a client, whose session has the given tip.
func recorderAt(head string) *Recorder {
	r := &Recorder{id: "s", chain: NewChain[*step]()}
	r.chain.Reset(wire.Tip{Head: head})
	return r
}

func TestRecorder_AddRejectsApprovedAction(t *testing.T) {
	r := recorderAt("tip")
	check.NoError(t, r.Add(FinishedAction{Action: Action{Tool: "pay"}}))

	if err := r.Add(FinishedAction{Action: Action{Tool: "pay", Approval: "call"}}); err == nil {
		t.Error("Add accepts an action whose approval the region has not checked")
	}
}

func TestRecorder_ReportsResultOnlyForOwnCall(t *testing.T) {
	r := recorderAt("own")
	r.lastAccepted = &step{head: "own", runResult: session.ResultFailed}
	check.Equal(t, r.previousResult(), session.ResultFailed)

	r.chain.Reset(wire.Tip{Head: "call of another process"})
	check.Equal(t, r.previousResult(), session.NotReported)
}

func TestRecorder_IgnoresBudgetInLateReceipt(t *testing.T) {
	r := recorderAt("tip")
	receive := func(head string, calls int64) {
		var receipt outcome.Receipt
		receipt.Head = head
		receipt.Budget = &outcome.Budget{Calls: calls}
		r.applyReceipt(&step{result: wire.ProofResult{Receipt: &receipt}})
	}

	receive("tip", 2)
	receive("earlier", 1)
	check.Equal(t, r.budget.Calls, 2)
}
