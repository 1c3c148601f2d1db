package submit

import (
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/pci"
)

// A new ledger entry counts against its agent's quota. All other work adds to the debt of its source, and a client with
// too much debt is rejected; see [Queue.checkAdmission]. Work is charged where its result becomes known, and never
// where the sender gets the response, because a sender can disconnect before that.

// Debt for a proof that makes no new ledger entry, in units of one bad signature.
const (
	rejectedCost        = 1
	resubmittedCost     = 1.0 / 32 // low, so that a client can resubmit everything after a failure
	invalidAdoptionCost = 64       // each replica checks a signature, and may parse two documents
)

// minCharge returns the debt for a resubmitted proof of this size, which is the lowest nonzero charge. It grows with
// the size, because the bytes are decoded and replicated again.
func minCharge(bytes int) float64 {
	return resubmittedCost * max(1, float64(bytes)/bytesPerCostUnit)
}

// receiptCost returns the debt for a proof of this size that got receipt r. A new ledger entry costs nothing, because
// it counts against the agent's quota instead.
func receiptCost(r *fsm.Receipt, bytes int) float64 {
	switch {
	case r.Repeated, r.MissedTip():
		// One denied or lost step makes the rest of its chain miss the tip, which must not lock the client out.
		return minCharge(bytes)
	case r.HasEntry:
		return 0
	case r.Reason == children.ReasonAdoption:
		return invalidAdoptionCost
	case r.Reason == documents.ReasonRecovered: // its sender may be unknown, and no throttle limits it
		return max(rejectedCost, minCharge(bytes))
	case r.Code == pci.RejectRateLimited && r.Reason != accounting.ReasonSharedQuota:
		return 0 // the throttle limits that agent by its key, and others may share its address
	}
	return max(rejectedCost, minCharge(bytes))
}

// chargeOutcome adds the debt for a proof's result to its source. A forwarding node is charged only for bad signatures.
// The caller must hold mu.
func (q *Queue) chargeOutcome(p proofRef, outcome *Result) {
	from := p.sub.source.name
	bytes := len(p.sub.raw[p.index]) + len(p.sub.document)

	switch {
	case outcome.Reject != nil && outcome.Reject.Code == pci.RejectSignature:
		q.chargeSource(from, rejectedCost)
	case !from.isClient:
		// Such a source is never rejected. Its debt only keeps its bad signatures out of the batches of others.
	case outcome.Reject != nil:
		q.chargeSource(from, minCharge(bytes))
	default:
		q.chargeSource(from, receiptCost(&outcome.Receipt, bytes))
	}
}

// chargeAbandoned charges a client for the proofs of a submission that the leader drops without proposing them. They
// may have been verified, but will never have a result to be charged by. The caller must hold mu.
func (q *Queue) chargeAbandoned(s *submission) {
	// A submission that this node has forwarded is charged when its response arrives.
	forwarded := s.envelopes == nil
	if forwarded || !s.source.name.isClient {
		return
	}

	for _, raw := range s.raw[s.nextToPropose:] {
		q.chargeSource(s.source.name, minCharge(len(raw)))
	}
}

// chargeSource adds to the debt of a source. It takes a name, because the source is removed from the table when its
// last caller leaves, which can be before the result arrives. The caller must hold mu.
func (q *Queue) chargeSource(name sourceName, cost float64) {
	if cost > 0 {
		now := time.Now()
		q.getOrCreateSource(name, now).addDebt(cost, now)
	}
}
