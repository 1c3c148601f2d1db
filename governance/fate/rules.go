package fate

import "github.com/bizra/bizra/governance/effect"

// Names of the built-in rules. An open circuit breaker and a low SNR require approval just as a constitution rule does,
// so requests and receipts list them as rules. Because no layer is named "fate", standing approvals cannot cover them.
const (
	BreakerRuleName = "fate/circuit-breaker"
	SNRRuleName     = "fate/snr"
)

// RepeatRuleName is the name of [RepeatRule].
const RepeatRuleName = "repeat"

// BreakerRule returns the built-in rule that requires approval for all calls except reads while an agent's circuit
// breaker is open, which it is after repeated violations.
func BreakerRule() effect.Rule {
	return effect.Rule{
		Name:     BreakerRuleName,
		Decision: effect.Ask,
		Message: "The agent's circuit breaker is open because too many calls were denied. It closes after a period " +
			"without denials, or when an operator runs `bizra agent reset AGENT`. " +
			"Run `bizra status` to find the agent's name.",
	}
}

// RepeatRule returns the built-in rule that requires approval for a call that equals an allowed one with the same
// idempotency key, unless it is a retry.
func RepeatRule() effect.Rule {
	return effect.Rule{
		Name:     RepeatRuleName,
		Decision: effect.Ask,
		Message:  "An equal call was allowed before, and may have run. Do not make a new call in its place.",
	}
}

// SNRRule returns the built-in rule that requires approval for a call whose signal-to-noise ratio (SNR) is below the
// threshold, for example because one of its targets came from untrusted input.
func SNRRule() effect.Rule {
	return effect.Rule{
		Name:     SNRRuleName,
		Decision: effect.Ask,
		Message:  "The call's SNR is below the FATE threshold.",
	}
}

// ApprovalRules returns the built-in rules that require approval for a call, even if the call is already approved. One
// applies if repeated violations have opened the agent's circuit breaker, and one if the call's signal-to-noise ratio
// (SNR) is below threshold.
func (f *Facts) ApprovalRules(threshold float64) (rules []effect.Rule) {
	if f.BreakerOpen && !f.OnlyReads {
		rules = append(rules, BreakerRule())
	}

	// The SNR is part of the ethics score. Score it in isolation, because an approval or a rule would mask it.
	snrOnly := Facts{ClaimedSNR: f.ClaimedSNR, MeasuredSNR: f.MeasuredSNR, SNRExempt: f.SNRExempt}
	if snrOnly.scoreEthics().Below(threshold) {
		rules = append(rules, SNRRule())
	}
	return rules
}
