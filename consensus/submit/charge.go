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

// minCharge returns the debt for a resubmitted proof of this size, which is the lowest nonzero charge. Debt counts a
// sender's wasted work, in units of one bad signature. It grows with the size, because the bytes are decoded and
// replicated again.
func minCharge(bytes int) float64 {
	return resubmittedCost * max(1, float64(bytes)/bytesPerCostUnit)
}

// receiptCost returns how much a proof of this size that got receipt r adds to its sender's debt, which counts wasted
// work in units of one bad signature. A client with too much debt is rejected. A new ledger entry costs nothing,
// because it counts against the agent's quota instead.
func receiptCost(r *fsm.Receipt, bytes int) float64 {
	switch {
	case r.Repeated, r.MissedTip():
		// A step misses the tip if its session cannot continue from the step that it names as its parent. One denied or
		// lost step does that to all that were signed in advance after it, which must not lock the client out.
		return minCharge(bytes)
	case r.HasEntry:
		return 0
	case r.Reason == children.ReasonAdoption:
		return invalidAdoptionCost // each replica had to check a child federation's invalid document
	case r.Reason == documents.ReasonRecovered:
		// After a disaster recovery, the region serves only operators until they reopen it. The sender may be
		// unknown, and no limit on agents applies.
		return max(rejectedCost, minCharge(bytes))
	case r.Code == pci.RejectRateLimited && r.Reason != accounting.ReasonSharedQuota:
		return 0 // an agent over its own quota is throttled by its key, and others may share its address
	}
	return max(rejectedCost, minCharge(bytes))
}

// chargeOutcome adds the work that a proof has wasted, judging by its result, to the debt of its source, or sender. A
// client with too much debt is rejected. A node that forwards its clients' proofs is charged only for bad signatures.
// The caller must hold mu.
func (q *Queue) chargeOutcome(p proofRef, outcome *Result) {
	from := p.sub.source.name
	bytes := len(p.sub.raw[p.index]) + len(p.sub.document)

	switch {
	case outcome.Reject != nil && outcome.Reject.Code == pci.RejectSignature:
		q.chargeSource(from, rejectedCost)
	case !from.isClient:
		// A forwarding node is never rejected. Its debt only keeps its bad signatures out of the batches of others.
	case outcome.Reject != nil:
		q.chargeSource(from, minCharge(bytes))
	default:
		q.chargeSource(from, receiptCost(&outcome.Receipt, bytes))
	}
}

// chargeAbandoned counts the proofs of a submission that the leader drops without proposing them against its client's
// limit on wasted work. They may have been verified, but will never have a result to be charged by. The caller must
// hold mu.
func (q *Queue) chargeAbandoned(s *submission) {
	// envelopes is set only on the leader. A submission that this node has forwarded is charged when its response
	// arrives. A node that forwards proofs here is not responsible for them.
	forwarded := s.envelopes == nil
	if forwarded || !s.source.name.isClient {
		return
	}

	for _, raw := range s.raw[s.nextToPropose:] {
		q.chargeSource(s.source.name, minCharge(len(raw)))
	}
}

// chargeSource adds to a sender's debt, the leaky bucket of its wasted work. It takes a name, because the source is
// removed from the table when its last caller leaves, which can be before the result arrives. The caller must hold mu.
func (q *Queue) chargeSource(name sourceName, cost float64) {
	if cost > 0 {
		now := time.Now()
		q.getOrCreateSource(name, now).addDebt(cost, now)
	}
}
