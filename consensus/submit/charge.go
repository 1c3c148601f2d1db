package submit

import (
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/pci"
)

// An agent's quota pays for a new ledger entry. All other work adds to the debt of its source. It is charged where its
// result becomes known, and never where the sender gets the response, because a sender can hang up.

// Costs of a proof that makes no new entry, in bad signatures.
const (
	rejectedCost        = 1
	repeatedCost        = 1.0 / 32 // low, so that a client can repeat everything after a failure
	invalidAdoptionCost = 64       // each replica checks a signature, and may parse two documents
)

// minCharge returns the cost of a repeat. It grows with the size, because the bytes are decoded and replicated again.
func minCharge(bytes int) float64 {
	return repeatedCost * max(1, float64(bytes)/costBytes)
}

// receiptCost returns the cost of a proof that has a size and got a receipt.
func receiptCost(r *fsm.Receipt, bytes int) float64 {
	switch {
	case r.Repeated, r.MissedTip(): // one refused or lost step makes the rest of its chain miss the tip
		return minCharge(bytes)
	case r.HasEntry:
		return 0
	case r.Reason == children.ReasonAdoption:
		return invalidAdoptionCost
	case r.Reason == documents.ReasonRecovered: // its sender may be unknown, and no throttle limits it
		return max(rejectedCost, minCharge(bytes))
	case r.Code == pci.RejectRateLimited && r.Reason != accounting.ReasonSharedQuota:
		return 0 // throttle limits that agent by its key, and others may share its address
	}
	return max(rejectedCost, minCharge(bytes))
}

// chargeOutcome charges the source of a proof for its outcome. The caller must hold mu.
func (q *Queue) chargeOutcome(p proofRef, outcome *Result) {
	from := p.sub.source.name
	bytes := len(p.sub.raw[p.index]) + len(p.sub.document)

	switch {
	case outcome.Reject != nil && outcome.Reject.Code == pci.RejectSignature:
		q.chargeSource(from, rejectedCost)
	case !from.isClient:
		// Such a source is never refused. Its debt only keeps its bad signatures out of the batches of others.
	case outcome.Reject != nil:
		q.chargeSource(from, minCharge(bytes))
	default:
		q.chargeSource(from, receiptCost(&outcome.Receipt, bytes))
	}
}

// chargeAbandoned charges a client that hung up for the proofs that the leader may have verified, and now drops. They
// will never have an outcome. The caller must hold mu.
func (q *Queue) chargeAbandoned(s *submission) {
	forwarded := s.envelopes == nil
	if forwarded || !s.source.name.isClient {
		return
	}

	for _, raw := range s.raw[s.nextToPropose:] {
		q.chargeSource(s.source.name, minCharge(len(raw)))
	}
}

// chargeSource adds to the debt of a source. It takes a name, because the table forgets a source when its last caller
// has left. The caller must hold mu.
func (q *Queue) chargeSource(name sourceName, cost float64) {
	if cost > 0 {
		now := time.Now()
		q.getOrCreateSource(name, now).addDebt(cost, now)
	}
}
