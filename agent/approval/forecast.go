package approval

import (
	"context"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// Forecast is what would happen to a call if it began now.
type Forecast int

// The forecasts.
const (
	Undecided Forecast = iota // only an attempt can tell, for example whether the call is within a limit
	Ready                     // it needs no approval, or has one
	Pending                   // it requires an approval that it does not have
)

// Forecast predicts the result of [Inquiry.Resolve]. It spends no approval and creates no request.
func (q *Inquiry) Forecast(ctx context.Context) Forecast {
	ctx, cancel := withRegionDeadline(ctx)
	defer cancel()

	q.identifyRequest()
	if q.isDuplicateOfRunningCall() || q.shareFirstDecision(ctx) {
		return Ready
	}

	ruling := q.att.Ruling
	switch {
	// No rule requires approval or has a limit.
	case len(ruling.RegionalRules()) == 0:
		return Ready
	// All its limits deny when exceeded, and only the region knows how much of them is used.
	case !ruling.MayNeedApproval():
		return Undecided
	}

	q.Refresh(ctx)
	mayBeWithinLimit := q.att.Ruling.Verdict == effect.Allow && !q.isKnownOverLimit()
	switch {
	case q.regionRequest.State == outcome.RequestApproved:
		return Ready
	// An attempt may be allowed without a new approval, or be denied outright.
	case mayBeWithinLimit, q.explainFinalDenial() != "", q.mayHaveStanding():
		return Undecided
	}
	return Pending
}

// mayHaveStanding reports whether this machine has the file of a standing approval that covers the call. Only the
// region knows whether that approval is still active.
func (q *Inquiry) mayHaveStanding() bool {
	standing, err := q.neededStanding()
	return err == nil && q.gate.requests.HasStanding(standing.ID, q.att.Pending.Agent) && q.isCoveredBy(standing)
}
