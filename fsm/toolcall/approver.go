package toolcall

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/protocol/outcome"
)

// A rule that names a team replaces the approvers of the rules that name none. A sender could therefore choose who
// approves a payment, by also signing an effect that some team's rule selects, or by not clearing its condition.

// confirmedCall returns the call as the region knows it without the sender's claims. If the input is private, the
// claims stand, because the region knows too little, and no verifier permits such a call.
func (c *Call) confirmedCall(known *Context) effect.Call {
	confirmed := c.toEffectCall(known.Who)
	if known.Analysis == nil {
		return confirmed
	}

	evidence := c.Evidence(known.Policy, known.Analysis)
	evidence.Signed = nil
	confirmed.Effects = evidence.Added()
	held := known.Analysis.Held
	confirmed.Clears = func(rule *effect.Rule) bool { return !slices.Contains(held, rule.When.ID) }
	if evidence.Declared != nil {
		return confirmed
	}

	// Only the agent's machine knows the details of what a command does, such as the label of its current cluster.
	for _, signed := range c.Effects {
		isSameKind := func(found effect.Effect) bool {
			return !found.IsGuess() && found.Does == signed.Does && found.What == signed.What
		}
		if slices.ContainsFunc(evidence.Found, isSameKind) {
			confirmed.Effects = append(confirmed.Effects, signed)
		}
	}
	return confirmed
}

// denyIfSenderChoseTeam denies a held call if a rule without a team holds the confirmed call, and only the sender's
// claims add a team's rule. No approver could satisfy both. It reports whether it denied the call.
func (c *Call) denyIfSenderChoseTeam(known *Context, out *outcome.Details) bool {
	confirmed := c.confirmedCall(known)

	var replaced, chosen *effect.Rule
	for _, rule := range c.ApprovalRules {
		isConfirmed := matches(rule, confirmed)
		hasTeam := rule.ApproverTeam() != ""
		switch {
		case hasTeam && isConfirmed:
			return false
		case hasTeam:
			chosen = cmp.Or(chosen, rule)
		case isConfirmed && rule.Name != fate.SNRRuleName: // the SNR is a claim too
			replaced = cmp.Or(replaced, rule)
		}
	}

	// The hold for a repeat is added later, because it brings its own approver.
	if out.Repeats != 0 && c.isKnownToPay(known, confirmed) {
		replaced = cmp.Or(replaced, new(fate.RepeatRule()))
	}
	if replaced == nil || chosen == nil {
		return false
	}

	out.Ruling = &outcome.RuleDecision{Rule: replaced.Name, Verdict: effect.Deny, Conflict: chosen.Name}
	for _, name := range c.ApprovalRuleNames() {
		out.Ruling.AddRule(name)
	}
	return true
}

func matches(rule *effect.Rule, call effect.Call) bool {
	return effect.Decide([]effect.Rule{*rule}, call).Verdict != effect.Allow
}

// isKnownToPay reports whether the region would remember the call's idempotency key without the sender's claims.
func (c *Call) isKnownToPay(known *Context, confirmed effect.Call) bool {
	return effect.MovesMoney(confirmed.Effects) || known.Policy.Tools.IdempotentMillis(c.Tool) > 0
}

// holdRepeat makes a repeated call require approval by whoever approves such calls.
func (c *Call) holdRepeat(known *Context, out *outcome.Details) {
	c.Hold(fate.RepeatRule(), out)

	call := c.confirmedCall(known)
	if !c.isKnownToPay(known, call) {
		call = c.toEffectCall(known.Who)
	}

	// A call has only one approver, so a rule that holds it anyway comes first.
	namesApprover := func(rule *effect.Rule) bool {
		return rule.ApproverTeam() != "" || (rule.By != "" && matches(rule, call))
	}
	if slices.ContainsFunc(c.ApprovalRules, namesApprover) {
		return
	}

	if rule := effect.FindApproverRule(known.Policy.Rules, call); rule != nil {
		c.Hold(*rule, out)
	}
}
