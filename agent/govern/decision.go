package govern

import (
	"strings"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
)

// Decision is the response to a [policy.Call].
type Decision struct {
	// Verdict is Allow if the call may run, and Deny if not. It is Ask only for a call with [policy.Call.CanAsk].
	Verdict effect.Verdict
	Reason  string          // why the call may not simply run; "" with Allow
	Advice  string          // what the agent can do about it, or ""; see [Decision.Message]
	Warning string          // for the user, if the call could not be recorded
	Rule    string          // rule that denies the call or requires approval, even if approved; or ""
	Effects []effect.Effect // as the proof has them
	// Approval is the ID for `bizra approve`, if the call is denied until a person approves it. The agent then repeats
	// the call.
	Approval string
	// Retryable says that the call is denied for a reason that ends by itself, such as an unreachable region. It has
	// not run, so the application can repeat it.
	Retryable bool
	// Record is the ID in the log of a denied [Review], or "" if it is not recorded.
	Record string
	// Key is [policy.Call.Key] of a call that may run. Its tool should get it.
	Key string
	// Ticket is set if the region has just allowed the call; see [Governor.Bundle].
	Ticket *record.Ticket
	// SkipPrompt is set with Allow if the user wants the agent to skip its own permission prompt; see
	// [settings.PassAllow].
	SkipPrompt bool
}

// Message returns the text for the agent: the reason, followed by the advice.
func (d Decision) Message() string {
	if d.Advice == "" {
		return d.Reason
	}
	return d.Reason + " " + d.Advice
}

// addAdvice appends sentences to the advice. They may be "".
func (d *Decision) addAdvice(sentences string) {
	d.Advice = strings.TrimSpace(d.Advice + " " + sentences)
}

// decisionOf returns the decision that follows from a response of the gate.
func (p *pipeline) decisionOf(response approval.Response) Decision {
	return Decision{
		Verdict:    response.Verdict,
		Reason:     response.Reason,
		Advice:     response.Advice,
		Approval:   response.Approval,
		Retryable:  response.Retryable,
		SkipPrompt: response.Verdict == effect.Allow && p.home.Config.OnPass == settings.PassAllow,
	}
}
