package fate

import "github.com/bizra/bizra/governance/effect"

// An open breaker and a low SNR require approval in the same way as a rule of the constitution, so requests and
// receipts name them as rules. No layer is called "fate", and therefore no standing approval can name them.
const (
	BreakerRuleName = "fate/circuit-breaker"
	SNRRuleName     = "fate/snr"
)

// BreakerRule returns the rule that applies to every call but a read while an agent's circuit breaker is open.
func BreakerRule() effect.Rule {
	return effect.Rule{
		Name:     BreakerRuleName,
		Decision: effect.Ask,
		Message: "The agent's circuit breaker is open after many denied calls. It closes once they have stopped " +
			"for a while, or when an operator runs `bizra agent reset AGENT`; `bizra status` names the agent.",
	}
}

// SNRRule returns the rule that applies to a call whose SNR is below the threshold.
func SNRRule() effect.Rule {
	return effect.Rule{
		Name:     SNRRuleName,
		Decision: effect.Ask,
		Message:  "The call's SNR is below the FATE threshold.",
	}
}

// ApprovalRules returns the built-in rules that require approval for a call, whether or not it has one.
func (f *Facts) ApprovalRules(threshold float64) (rules []effect.Rule) {
	if f.BreakerOpen && !f.OnlyReads {
		rules = append(rules, BreakerRule())
	}

	snr := Facts{ClaimedSNR: f.ClaimedSNR, MeasuredSNR: f.MeasuredSNR, SNRExempt: f.SNRExempt}
	if snr.ethics().Below(threshold) {
		rules = append(rules, SNRRule())
	}
	return rules
}
