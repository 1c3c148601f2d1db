package govern

import (
	"context"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
)

// Only the region can send a request to a team, or compare the payments of two machines, and it does both by a key. So
// some payments without an idempotency key get a [policy.Ruling.LinkKey].

// linkHeldPayment sets the link key of a payment that may require approval.
func linkHeldPayment(call *policy.Call, ruled *policy.Ruling) {
	mayBeHeld := ruled.Verdict != effect.Deny && ruled.MayNeedApproval()
	if !mayBeHeld || !effect.MovesMoney(ruled.Effects) || call.Key != "" || call.IsRepeatable() {
		return
	}

	switch {
	case call.IsIdempotent(), ruled.Verdict == effect.Allow:
		// With a key, the region would take an idempotent payment for a retry, and hold one that is within its limit.
		// So equal ones share one request, whose approval pays once.
		ruled.IgnoresScope = call.Owner().IsScoped()
	case ruled.KeylessRepeat != nil:
		ruled.LinkKey = ruled.KeylessRepeat.Key
	case call.Owner().IsScoped():
		// Each scope has another call ID, so an approver would otherwise sign each payment as the first.
		ruled.LinkKey = approval.LinkKeyOf(call)
	}
}

// matchRequestedRepeat returns att, or the same payment as a repeat if another instance has requested that. Only the
// instance that has made the first payment knows of it, but the decision on the repeat must bind all of them.
func (p *pipeline) matchRequestedRepeat(ctx context.Context, att *record.Attempt) *record.Attempt {
	if !p.home.IsStandalone() || att.Call.Key != "" || att.Ruling.KeylessRepeat != nil {
		return att
	}

	facts := p.factsOf(att.Call)
	facts.FindRepeat = func() *policy.Repeat { return &policy.Repeat{} }
	if repeat := p.newAttemptWithFacts(att.Call, facts, att.Began); p.gate.NewInquiry(repeat).HasRequest(ctx) {
		return repeat
	}
	return att
}

// linkAllowedPayment gives a payment that no rule holds a random key, if a rule names the approver of its repeats.
func (p *pipeline) linkAllowedPayment(att *record.Attempt, who *effect.Who) {
	call, ruled := att.Call, att.Ruling
	isAllowedPayment := ruled.Verdict == effect.Allow && effect.MovesMoney(ruled.Effects)
	if !isAllowedPayment || call.Key != "" || call.IsRepeatable() || call.IsIdempotent() {
		return
	}

	if p.evaluator.RepeatRule(effect.Call{Who: who, Tool: call.Tool, Effects: ruled.Effects}).By != "" {
		approval.NewManager(p.home).BindRandomKey(att)
	}
}
