package govern

import (
	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
)

// Only the region can send a request to a team, or compare the payments of two machines, and it does both by a key. So
// some payments without an idempotency key get a [policy.Ruling.LinkKey].

// linkHeldPayment sets the link key of a payment that requires approval. It may clear the scope of call.
func linkHeldPayment(call *policy.Call, ruled *policy.Ruling) {
	isHeldPayment := ruled.Verdict == effect.Ask && effect.MovesMoney(ruled.Effects)
	if !isHeldPayment || call.Key != "" || call.IsRepeatable() {
		return
	}

	switch {
	case call.IsIdempotent():
		// The region would take a linked payment for a retry, which needs no approval. So all scopes share one request.
		call.Scope = ""
	case ruled.KeylessRepeat != nil:
		ruled.LinkKey = ruled.KeylessRepeat.Key
	case call.Owner().IsScoped():
		// Each scope has another call ID, so an approver would otherwise sign each payment as the first.
		ruled.LinkKey = approval.LinkKeyOf(call)
	}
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
