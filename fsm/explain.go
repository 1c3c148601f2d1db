package fsm

import (
	"fmt"
	"math"
	"strings"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fate"
	"github.com/bizra/bizra/fsm/market"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
)

// This file turns the numbers of an outcome into sentences. They are made when a receipt is shown and are never stored.

// explain says why a proof was denied and what would make it pass. It returns "" if the reason needs no numbers.
func (r *Receipt) explain() string {
	switch {
	case r.Reason == reasonPassRate && r.Agent != nil:
		return explainClaim(r.Agent, r.ClaimMin)
	case r.Code == pci.RejectIhsanBelowMin && r.Claim < r.ClaimMin:
		return fmt.Sprintf("metadata.ihsan_score is %v, but must be at least %.4g.", r.Claim, r.ClaimMin)
	case r.Reason == reasonSNR && r.Claim < r.ClaimMin:
		return fmt.Sprintf("metadata.snr_score is %v, but must be at least %.4g.", r.Claim, r.ClaimMin)
	case r.Beyond != nil:
		return market.Reason(r.Reason).Comparison(r.Beyond.Value, r.Beyond.Limit) + " " + sentence(r.Reason)
	case r.Reason == reasonBreaker && r.Agent != nil:
		return explainBreaker(r.Agent, r.AgentID)
	case isQuotaReason(r.Reason) && r.Agent != nil:
		return explainQuota(r.Agent, r.AgentID, r.Reason)
	case fromRules(r.Reason):
		return explainRules(r.Ruling, r.Reason, r.RuleMessage)
	case r.Reason == reasonFate && r.Fate != nil:
		return explainScoreDecision(r.Fate)
	case r.Reason == reasonBudgetOver && r.Budget != nil && r.Budget.Over != nil:
		o := r.Budget.Over
		return fmt.Sprintf("data.use.%s is %d, but only %d is left of the %v budget of this line of work (task %v). "+
			"Use less, or go back to active and then to computing, which allocates a new budget.",
			o.Part, o.Asked, o.Left, r.Budget.Tier, r.Budget.Task)
	case r.Reason == reasonUnlicensed && r.Unlicensed != nil:
		return explainUnlicensed(r.Unlicensed)
	default:
		return ""
	}
}

func explainUnlicensed(u *outcome.Unlicensed) string {
	if u.Reserved > 0 {
		return fmt.Sprintf("data.resource needs %d units of %v. Owner %.80q has licenses for %d, but other calls have "+
			"reserved %d of them. A reservation ends with the next step after its call, or after an hour. "+
			"Wait for that, or get more units with `bizra market buy %v %d --price CREDITS`.",
			u.Asked, u.Resource, u.Owner, u.Held, u.Reserved, u.Resource, u.Asked+u.Reserved-u.Held)
	}

	return fmt.Sprintf("data.resource needs %d units of %v, but owner %.80q has licenses for %d. Get a free license "+
		"with `bizra market buy %v %d --price CREDITS`, or buy one from its holder with `bizra market buy LICENSE`; "+
		"`bizra market licenses` lists them.", u.Asked, u.Resource, u.Owner, u.Held, u.Resource, u.Asked-u.Held)
}

// floored formats a score with four decimals, rounded down, so that a client may claim it.
func floored(score float64) string { return fmt.Sprintf("%.4f", math.Floor(float64(score*1e4))/1e4) }

// claimMin returns the lowest snr_score with which an action can pass under a constitution.
func claimMin(con *constitution.Constitution, actionName string) float64 {
	least := con.Thresholds.SNRMin
	if actionName != action.SessionTransition {
		return least
	}
	if p, err := FatePolicy(con); err == nil { // a constitution in force has no error
		least = max(least, p.LeastSNR())
	}
	return least
}

func explainClaim(s *outcome.AgentStatus, least float64) string {
	text := fmt.Sprintf("metadata.snr_score is above what this agent's record supports: after %d outcomes its "+
		"pass rate is %.4f, so it may claim at most %s", s.Outcomes, s.PassRate, floored(s.ClaimMax))
	enough := s.EnoughFrom
	if s.ClaimMax < least {
		return fmt.Sprintf("%s. Do not claim less: a claim below %.4g cannot pass and counts as another failure. "+
			"Wait instead: the same claim will pass from %s of log time on, if the agent's record does not change.",
			text, least, enough)
	}
	return fmt.Sprintf("%s, and must claim at least %.4g. The same claim will pass from %s of log time on, "+
		"if the agent's record does not change, and earlier if its steps succeed.", text, least, enough)
}

func explainBreaker(s *outcome.AgentStatus, agent string) string {
	what := fmt.Sprintf("is %v and has used up its entries for this minute", s.Breaker)
	if s.Breaker == outcome.Muted {
		what = "is muted"
	}
	return fmt.Sprintf("Agent %.80q %s. Its reputation is %.2f, because its earlier claims were refused. "+
		"Try again from %s on. Successful steps raise its reputation, which ends the limit; "+
		"GET /v1/policy shows the numbers under breaker.", agent, what, s.Reputation, s.Until)
}

// explainRules says why the rules denied a transition and what would pass. message is that of the rule.
func explainRules(r *outcome.RuleDecision, reason, message string) string {
	if r == nil {
		return sentence(reason)
	}

	verb := "denies"
	if r.Verdict == effect.Ask {
		verb = "requires a person's approval for"
	}

	text := fmt.Sprintf("The constitution's rule %q %s this call%s.", r.Rule, verb, r.Because())
	for _, more := range []string{message, sentence(reason)} {
		if more != "" {
			text += " " + more
		}
	}

	return text
}

// explainScoreDecision lists the parts that lowered the FATE scores, and says which of them must improve.
func explainScoreDecision(v *fate.ScoreDecision) string {
	var b strings.Builder
	fmt.Fprintf(&b, "The FATE score is %.4f, but must be at least %.4g: ", v.Composite, v.Threshold)
	fmt.Fprintf(&b, "fidelity %.3f, accountability %.3f, transparency %.3f, ethics %.3f; the weakest part is %v.",
		v.Scores.Fidelity, v.Scores.Accountability, v.Scores.Transparency, v.Scores.Ethics, v.Weakest)

	var needed, also []string
	for _, g := range v.Gaps {
		if g.Required {
			needed = append(needed, advice(g))
		} else {
			also = append(also, advice(g))
		}
	}

	if len(needed) > 0 {
		b.WriteString(" To make it pass: " + strings.Join(needed, "; ") + ".")
	}
	if len(also) > 0 {
		b.WriteString(" This would also raise the score: " + strings.Join(also, "; ") + ".")
	}
	return b.String()
}

// advice says how to improve a part, with the names of the envelope's fields.
func advice(g fate.Gap) string {
	switch g.Part {
	case fate.PartName:
		return "name the operation in data.operation"
	case fate.PartType:
		return "give data.operation_type, such as read, write or execute"
	case fate.PartInput:
		return "give data.input, what the operation works on"
	case fate.PartMetadata:
		return "give data.meta"
	case fate.PartDescription:
		return "describe it in data.meta.description, or give data.meta.rationale"
	case fate.PartSNR:
		if g.Least > 0 {
			return fmt.Sprintf("metadata.snr_score must be at least %.4g", g.Least)
		}
		return "metadata.snr_score is too low"
	case fate.PartPII, fate.PartToxicity, fate.PartEthicsViolated:
		return fmt.Sprintf("data.meta.%s lowers the score", g.Part)
	case fate.PartEffects:
		return fmt.Sprintf("data.operation_type does not cover what the step does (%s); "+
			"declare another type, such as execute, or do less", strings.Join(g.Words, ", "))
	default:
		return fmt.Sprintf("give %s", g.Part)
	}
}
