package policy

import (
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
)

// Repeat says that a machine has recently allowed an equal payment, which the region cannot match with the present one
// by an idempotency key.
type Repeat struct {
	// Key is the key under which the region knows the earlier payment, or "".
	Key string `json:"key,omitempty"`
}

const repeatAdvice = "If they are two payments, the application can name their conversations, or declare the tool " +
	"as repeatable."

// applyRepeatCheck holds a payment that may be a [Repeat]. Unless a rule denies the call, that is the reason given.
func (ev *evaluation) applyRepeatCheck() {
	ruled := &ev.ruled
	if ev.about.findRepeat == nil || !effect.MovesMoney(ruled.Effects) {
		return
	}
	if ruled.KeylessRepeat = ev.about.findRepeat(); ruled.KeylessRepeat == nil {
		return
	}

	rule := fate.RepeatRule()
	ev.applyBuiltInRule(rule)
	if ruled.Verdict == effect.Ask {
		ruled.Rule = rule.Name
		ruled.Message = rule.Message + " " + repeatAdvice
	}
}
