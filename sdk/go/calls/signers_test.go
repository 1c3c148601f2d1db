package calls_test

import (
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/test/kit/check"
)

func TestFollowup_KeepsEarlierSigners(t *testing.T) {
	signs := func(name string) *calls.Followup {
		return &calls.Followup{State: outcome.RequestPending, Signed: []outcome.Signature{{ApprovedBy: name, Approver: name}}}
	}
	pending := signs("gil").After(signs("fay").After(signs("fay")))

	for _, state := range []outcome.RequestState{
		outcome.RequestApproved, outcome.RequestRejected, outcome.RequestWithdrawn, outcome.RequestReplaced,
	} {
		last := (&calls.Followup{State: state, Approver: "hal"}).After(pending)
		check.Equal(t, last.State, state)
		check.Equal(t, outcome.Signers(last.Signed), []string{"fay", "gil"})
	}

	approved := &calls.Followup{State: outcome.RequestApproved, Approver: "hal", ApprovedBy: "hal"}
	check.Equal(t, (&calls.Followup{State: outcome.RequestWithdrawn}).After(approved), approved)
	check.Equal(t, outcome.Signers(signs("fay").After(approved).Signed), []string{"hal", "fay"})
}
