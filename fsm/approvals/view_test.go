package approvals_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRequests_FiltersByDecider(t *testing.T) {
	r := fsmrig.NewRefundRig(t, legalApproverRule)
	r.RequestApproval(1)
	countFor := func(label string) int {
		key := fsmtest.Key(label).Public()
		return len(r.ListRequests(approvals.RequestFilter{Decider: &key}))
	}

	check.Equal(t, countFor("lea"), 1)  // may approve
	check.Equal(t, countFor("boss"), 1) // may only reject
	check.Equal(t, countFor("fay"), 0)

	r.MustAccept(r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "lea")))
	check.Equal(t, countFor("lea"), 0)
}

func TestRequests_OmitsApprovalThatExpiredInLogTime(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "until", r.Now+fsmrig.Minute))
	check.Equal(t, len(r.ListRequests(approvals.RequestFilter{})), 1)

	// The approval expires, and then the clock is set back.
	r.Now += fsmrig.Minute
	r.RegisterAgent("later")
	r.Now -= fsmrig.Minute
	check.Equal(t, len(r.ListRequests(approvals.RequestFilter{})), 0)
}

func TestRequests_OmitsAgentOfRemovedOperator(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
	adopt := func(next *fsmtest.Federation, removals ...entry.Removal) {
		t.Helper()
		fsmrig.WantAccepted(t, r.SubmitProposal(action.FederationAdopt, next, fsmrig.FirstOperator, removals...))
		r.Fed = next
	}

	adopt(r.NextWithOperators(fsmrig.FirstOperator, "stolen"))
	r.MustAccept(r.RegisterAgentProof("stolen", "bot"))
	r.MustDeny(r.RequestProof("bot", 900), outcome.ReasonApprovalNeeded)
	check.Equal(t, len(r.ListRequests(approvals.RequestFilter{})), 1)

	next := r.NextWithOperators(fsmrig.FirstOperator)
	adopt(next, entry.Removal{Operator: r.Fed.Document.RemovedOperators(next.Document, "a")[0]})
	check.Equal(t, len(r.ListRequests(approvals.RequestFilter{})), 0)
}
