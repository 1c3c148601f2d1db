package govern

import (
	"context"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
)

// A framework may ask whether a call must pause long before it runs the call, and may never run it. Such a call has
// [policy.Call.CheckOnly]. If it requires approval, it is treated like any other, so its request is filed. Otherwise
// the governor records nothing, and uses neither an approval nor a limit.

// forecastDecision predicts what [Governor.Before] would decide about an attempt. It changes nothing.
func (p *pipeline) forecastDecision(ctx context.Context, att *record.Attempt) approval.Forecast {
	ruled := att.Ruling
	isScopedPayment := effect.MovesMoney(ruled.Effects) && att.Call.Scope != "" && att.Call.Key == ""
	switch {
	case ruled.RatingErr != nil, len(ruled.Secrets) > 0: // only the region can confirm a false alarm
		return approval.Undecided
	case p.isObserveMode():
		return approval.Ready
	// An equal payment in the same model response may begin first, and this one must then still be able to pause.
	case ruled.Verdict == effect.Allow && isScopedPayment:
		return approval.Undecided
	case ruled.Verdict == effect.Allow && len(ruled.Limits()) == 0:
		return approval.Ready
	case ruled.Verdict == effect.Deny, !ruled.MayNeedApproval():
		return approval.Undecided
	}
	return p.gate.NewInquiry(att).Forecast(ctx)
}
