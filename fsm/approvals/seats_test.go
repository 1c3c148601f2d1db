package approvals_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestSeats_EachSignatureKeepsItsExpiry(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule, func(d *federation.Document) {
		d.Constitution = fsmtest.Constitution("version: 2\nrules:\n" + fsmrig.FinanceApproverRule +
			"- {name: law, ask: {tool: refund}, by: 'team:legal'}")
	})

	// The first signature has expired when the second arrives, so its seat is empty again.
	request := r.RequestApproval(1)
	r.MustAccept(r.ApproveProof("fay", request, "until", r.Now+fsmrig.Minute))
	r.Now += 2 * fsmrig.Minute
	r.MustAccept(r.ApproveProof("lea", request))
	r.WantRequestState(1, outcome.RequestPending)
	r.MustDeny(r.ApprovedRefundProof("one", 1), outcome.ReasonApprovalUnknown)

	// The approval ends with the first of its signatures, and is used once.
	r.MustAccept(r.ApproveProof("fay", request))
	r.MustAccept(r.ApprovedRefundProof("one", 1))
	r.MustDeny(r.ApprovedRefundProof("one", 1), outcome.ReasonApprovalSpent)

	request = r.RequestApproval(2)
	r.MustAccept(r.ApproveProof("fay", request, "until", r.Now+fsmrig.Minute))
	r.MustAccept(r.ApproveProof("lea", request))
	r.Now += 2 * fsmrig.Minute
	r.MustDeny(r.ApprovedRefundProof("one", 2), outcome.ReasonApprovalExpired)
}
