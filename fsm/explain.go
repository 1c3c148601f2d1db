package fsm

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// This file renders the details of an outcome as messages for users. Messages are generated when a receipt is shown,
// and are never stored.

// detailedMessage returns the verdict of an accepted call, or why a proof was denied and how to fix it, using the
// details in the receipt. It returns "" if the fixed text of [explainReason] is enough.
func (r *Receipt) detailedMessage() string {
	switch {
	case r.Code == pci.RejectIhsanBelowMin && r.Claim < r.ClaimMin:
		return explainClaim("ihsan_score", r.Claim, r.ClaimMin)
	case r.Reason == reasonSNR && r.Claim < r.ClaimMin:
		return explainClaim("snr_score", r.Claim, r.ClaimMin)
	case r.Beyond != nil:
		// A trade exceeded one of the market's limits.
		return market.Reason(r.Reason).Comparison(r.Beyond.Value, r.Beyond.Limit) + " " + explainReason(r.Reason)
	case accounting.IsQuotaReason(r.Reason) && r.Agent != nil:
		return accounting.ExplainQuota(r.Agent, r.AgentID, r.Reason)
	case isRuleOrApprovalReason(r.Reason):
		return explainRules(r.Ruling, r.Reason, r.RuleMessage)
	case r.Verdict == outcome.Recorded:
		return "The call was recorded without being evaluated. This is not permission to run it."
	case r.Verdict == outcome.Allowed && r.HasUnknownTool():
		return "The call was allowed, but its tool is unknown, so no rule about effects could match. " +
			"Declare the tool under `tools:` in the constitution, as in `refund: {does: pays}`."
	case r.Verdict == outcome.Allowed:
		return "The call was allowed."
	case r.Reason == reasonFate && r.Fate != nil:
		return explainScores(&r.Details)
	case r.Reason == outcome.ReasonBudgetExceeded && r.Budget != nil:
		return fmt.Sprintf("The session has used %d of the %d calls allowed by its %v tier. %s",
			r.Budget.Calls, r.Budget.Limit, r.Budget.Tier, explainReason(r.Reason))
	case r.Reason == session.ReasonStepNotAllowed, r.Reason == session.ReasonNoRunningCall:
		return explainState(r.From) + " " + explainReason(r.Reason)
	case r.Reason == computemarket.ReasonUnlicensed && r.Unlicensed != nil:
		return explainUnlicensed(r.Unlicensed)
	default:
		return ""
	}
}

// explainUnlicensed describes the denial of a step whose owner holds too few market licenses for a resource, and how to
// get the missing units.
func explainUnlicensed(u *outcome.Unlicensed) string {
	asked := fmt.Sprint(u.Asked, " units")
	if u.Asked == 1 {
		asked = "1 unit"
	}

	// The audit log shows only the first sentence, so it must state the whole reason.
	if u.Reserved > 0 {
		return fmt.Sprintf("The step requires %s of %v, but other calls have reserved %d of the %d for which owner "+
			"%.80q has licenses. A reservation is released at the next step after its call, or after an hour. Wait, "+
			"or get more units with `bizra market buy %v %d --price CREDITS`.",
			asked, u.Resource, u.Reserved, u.Held, u.Owner, u.Resource, u.Asked+u.Reserved-u.Held)
	}

	return fmt.Sprintf("The step requires %s of %v, but owner %.80q has licenses for %d. "+
		"Expired or unpaid ones don't count. Get more with `bizra market buy %v %d --price CREDITS`.",
		asked, u.Resource, u.Owner, u.Held, u.Resource, u.Asked-u.Held)
}

func explainClaim(field string, claim, minimum float64) string {
	return fmt.Sprintf("The sender reported a score of %v in metadata.%s, "+
		"which is below the constitution's minimum of %.4g.",
		claim, field, minimum)
}

// explainState describes a session's state, from, and the states that a step can reach from there. from is "" for a new
// session.
func explainState(from string) string {
	state, _ := session.ParseState(from) // the zero state is init

	var targets []string
	for _, target := range state.Targets() {
		targets = append(targets, target.String())
	}
	return fmt.Sprintf("The session is in state %v, where data.to can be: %s.", state, strings.Join(targets, ", "))
}

// explainRules describes which rule denied or held a call, and what to do next. ruling identifies that rule, and may be
// nil. message is the rule's own message.
func explainRules(ruling *outcome.RuleDecision, reason, message string) string {
	nextStep := explainReason(reason)
	if ruling != nil && ruling.Request != 0 && reason == outcome.ReasonApprovalNeeded {
		nextStep = fmt.Sprintf("The request in entry %d is pending. After it has been approved, "+
			"retry the call with the receipt's call field in data.approval, and without data.request.", ruling.Request)
	}
	if ruling == nil || ruling.Rule == "" {
		return nextStep
	}
	if ruling.Conflict != "" {
		return ruling.Explain(message)
	}

	text := ruling.Announce()
	for _, more := range []string{ruling.Explain(message), nextStep} {
		if more != "" {
			text += " " + more
		}
	}

	return text
}

// explainScores describes each of a tool call's FATE scores (fidelity, accountability, transparency, ethics) that is 0
// for a reason that no approval can override, and how to fix it.
func explainScores(details *outcome.Details) string {
	scores := &details.Fate.Scores

	var parts []string
	if scores.Fidelity.Reason == fate.ReasonHiddenEffect {
		parts = append(parts, fmt.Sprintf("Fidelity is 0: data.effects declares no change, but the call would %v. "+
			"Declare that effect, or omit data.effects.", details.HiddenEffect()))
	}
	if scores.Fidelity.Reason == fate.ReasonAmountDiffers {
		parts = append(parts, "Fidelity is 0: data.amounts does not match the input. Omit data.amounts.")
	}
	if scores.Accountability.Reason == fate.ReasonFalsePrompt {
		parts = append(parts, "Accountability is 0: prompt approvals are valid only for agents registered as "+
			"attended. This agent requires a signed approval.")
	}
	if scores.Transparency.Reason == fate.ReasonUndisclosed {
		parts = append(parts, "Transparency is 0: `disclose` in the constitution requires this call's input. "+
			"Send data.input. If you send it as an attachment, it can be erased later.")
	}
	return strings.Join(parts, " ")
}

// ruleMessage returns the message of the rule that matched, or "" if there is no such rule.
func ruleMessage(rules []effect.Rule, ruling *outcome.RuleDecision) string {
	if ruling == nil {
		return ""
	}
	return toolcall.Messages(rules, []string{ruling.Rule})
}

// isRuleOrApprovalReason reports whether a denial comes from the rules or from the approval process. Honest agents get
// such denials too.
func isRuleOrApprovalReason(reason string) bool {
	switch reason {
	case reasonFateRule, reasonEffectsState,
		outcome.ReasonRequestRejected, outcome.ReasonRequestExpired, outcome.ReasonRequestsFull,
		outcome.ReasonApprovalNeeded, outcome.ReasonApprovalUnknown, outcome.ReasonApprovalExpired,
		outcome.ReasonApprovalSpent, outcome.ReasonApprovalDiffers:
		return true
	}
	return false
}
