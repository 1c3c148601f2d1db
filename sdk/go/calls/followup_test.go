package calls

import (
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestFollowupOf_TellsWithdrawalFromRejectionBySigner(t *testing.T) {
	endedBy := func(signer string) *Followup {
		end := newEntry(signer, action.ApprovalEnd, `{"agent_id":"ada"}`)
		end.Outcome.Ends = 5
		return FollowupOf(end)
	}

	check.Equal(t, endedBy("ada"), &Followup{Call: 5, Entry: 9, State: outcome.RequestWithdrawn})
	check.Equal(t, endedBy("boss"), &Followup{Call: 5, Entry: 9, State: outcome.RequestRejected, Approver: "boss"})
}

func TestFollowupOf_IgnoresDurationOfNextCall(t *testing.T) {
	next := newEntry("ada", action.SessionTransition, `{"previous":"done","meta":{"took_ms":30}}`)
	next.Outcome.Ends = 5
	check.Equal(t, FollowupOf(next).TookMillis, 30)

	next.Outcome.Verdict = outcome.Allowed
	check.Equal(t, FollowupOf(next).TookMillis, 0)
}

func TestComplete_ExpiresPendingRequestAtDeadline(t *testing.T) {
	row := Row{Call: wire.Call{RequestState: outcome.RequestPending, Expires: outcome.Time(5000).String()}}

	row.Complete(nil, time.UnixMilli(4999))
	check.Equal(t, row.RequestState, outcome.RequestPending)

	row.Complete(nil, time.UnixMilli(5000))
	check.Equal(t, row.RequestState, outcome.RequestExpired)
}

// A workstation's log names the person who used the operator's key, but the ledger does not.
func TestComplete_KeepsPersonOnlyForSameApprover(t *testing.T) {
	row := Row{Call: wire.Call{Approver: "operator-1", ApprovedBy: "ada@workstation"}}

	row.Complete(&Followup{State: outcome.RequestApproved, Approver: "operator-1"}, time.Time{})
	check.Equal(t, row.ApprovedBy, "ada@workstation")

	row.Complete(&Followup{State: outcome.RequestRejected, Approver: "operator-2"}, time.Time{})
	check.Equal(t, row.ApprovedBy, "")
}

func TestComplete_LaterStepCannotChangeOwnResult(t *testing.T) {
	resultAfterDone := func(ownResult string) string {
		row := Row{Call: wire.Call{Result: ownResult}}
		row.Complete(&Followup{Result: "done"}, time.Time{})
		return row.Result
	}

	check.Equal(t, resultAfterDone(""), "done")
	check.Equal(t, resultAfterDone("failed"), "failed")
}
