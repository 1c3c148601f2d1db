package approval

import (
	"context"

	"github.com/bizra/bizra/governance/effect"
)

// ruleRepeat takes the place of a rule's name if a call is held because an earlier attempt may have run.
const ruleRepeat = "repeat"

// holdIfRepeat reads the earlier attempts of a call that runs once. If one may have run, the call requires an approval
// of its own. If the region does not respond, q.silence says why.
func (q *Inquiry) holdIfRepeat(ctx context.Context) {
	att := q.att
	if !att.RunsOnce {
		return
	}

	q.attempts, q.silence = q.gate.home.Outbox().ReadAttempts(ctx, att.Pending.Agent, att.Call.Key)
	if q.silence != nil || !q.attempts.MayHaveRun {
		return
	}

	att.Ruling.Asking = append(att.Ruling.Asking, &effect.Rule{Name: ruleRepeat, Decision: effect.Ask})
	att.Overrule(effect.Ask, ruleRepeat, "An earlier attempt of this call has succeeded or has no result, "+
		"so running it again may repeat its effect. Do not make a new call in its place.")

	q.request.Repeats = att.Call.Key
	q.request.Attempt = q.attempts.Next
	q.gate.requests.Identify(q.request)
	q.note = q.gate.requests.Note(q.request)
}
