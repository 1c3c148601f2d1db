package describe

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Mark is the result of one check.
type Mark uint8

// Values of [Mark]. The zero value indicates neither success nor failure.
const (
	NotMeasured Mark = iota
	Passed
	Failed
)

// String returns the mark's symbol.
func (m Mark) String() string {
	switch m {
	case Passed:
		return "✓"
	case Failed:
		return "✗"
	default:
		return "–"
	}
}

// Gate is one line of a receipt.
type Gate struct {
	Name string // such as "fidelity" or "budget"
	Mark Mark
	Text string
	By   fate.Source // party that established the result
}

// Fate summarizes a decision, as in "FATE 1.00, 3 of 4 measured". It shows the product only if the region measured
// ethics, as the other scores say nothing about what a call does. It returns "" if decision is nil.
func Fate(decision *fate.Decision) string {
	if decision == nil {
		return ""
	}

	if !decision.HasMeasuredEthics() {
		ethics := "not measured"
		switch score := decision.Scores.Ethics; {
		case score.Measured() && score.By == fate.BySender:
			ethics = "self-reported"
		case score.Measured():
			ethics = "from an unknown source"
		}
		return "FATE " + FateScore(decision) + "; ethics " + ethics
	}

	scores := decision.Scores.All()
	measured := 0
	for _, score := range scores {
		if score.Measured() {
			measured++
		}
	}
	return fmt.Sprintf("FATE %s, %d of %d measured", Score(decision.Composite), measured, len(scores))
}

// FateScore returns the product of a decision if the region measured ethics, and otherwise "passed" or "failed".
func FateScore(decision *fate.Decision) string {
	switch {
	case decision.HasMeasuredEthics():
		return Score(decision.Composite)
	case decision.Passed:
		return "passed"
	default:
		return "failed"
	}
}

// Gates returns the lines of a receipt in the order the checks ran. Checks that did not run are omitted, and a denial
// includes at least one failed check. The receipt's message explains how to resolve a denial.
func Gates(code pci.Code, reason string, details *outcome.Details) []Gate {
	gates := scoreLines(details)
	if code != pci.Success {
		// A score of 0 does not say why a named approval or a request was not accepted.
		aboutApproval := isAboutApproval(reason) && reason != outcome.ReasonApprovalNeeded
		if aboutApproval || !slices.ContainsFunc(gates, func(g Gate) bool { return g.Mark == Failed }) {
			gates = append(gates, denialLine(code, reason, details))
		}
		return gates
	}

	if details.State != "" {
		gates = append(gates, Gate{"session", Passed, details.Session + ", " + details.State, fate.ByRegion})
	}

	// Opening a session sets its budget, but checks nothing against it.
	if details.Budget != nil && details.Fate != nil {
		gates = append(gates, Gate{"budget", Passed, "call " + Budget(*details.Budget), fate.ByRegion})
	} else if details.Budget != nil {
		gates = append(gates, Gate{"budget", NotMeasured, Budget(*details.Budget), fate.ByRegion})
	}

	if details.NTU != nil {
		text := fmt.Sprintf("belief %.2f, based on sender-reported results", details.NTU.Belief)
		gates = append(gates, Gate{"NTU", NotMeasured, text, fate.BySender})
	}
	return gates
}

// EntryGates is like [Gates] but takes an entry with a receipt and claims. It adds the lines that require the proof:
// the license and any claims below 1.
func EntryGates(entry *wire.Entry) []Gate {
	receipt := entry.Receipt
	gates := Gates(receipt.Code, receipt.Reason, &receipt.Details)

	// Gates names the denial by its reject code, which several kinds of action share. GateOf also considers the action.
	deniedBy := wire.GateOf(receipt)
	if deniedBy != "" && deniedBy != wire.GateFATE && deniedBy != wire.GateStep && deniedBy != wire.GateClaims {
		gates[len(gates)-1].Name = string(deniedBy)
	}

	claims := entry.Claims
	if receipt.Accepted() && receipt.State != "" && claims.Units > 0 {
		text := fmt.Sprintf("the owner's licenses cover %d %s", claims.Units, claims.Resource)
		gates = append(gates, Gate{"license", Passed, text, fate.ByRegion})
	}

	var lowClaims []string
	if claims.SNR < 1 {
		lowClaims = append(lowClaims, "SNR "+Score(claims.SNR))
	}
	if claims.Ihsan < 1 {
		lowClaims = append(lowClaims, "Ihsan "+Score(claims.Ihsan))
	}
	if len(lowClaims) > 0 {
		gates = append(gates, Gate{"claimed", NotMeasured, strings.Join(lowClaims, ", "), fate.BySender})
	}
	return gates
}

// BuiltInRule explains why a built-in FATE rule required approval. It returns "" for any other rule name.
func BuiltInRule(name string) string {
	switch name {
	case fate.BreakerRuleName:
		return "The agent’s circuit breaker was open, so the call required approval."
	case fate.SNRRuleName:
		return "The call’s SNR was below the FATE threshold, so it required approval."
	case fate.RepeatRuleName:
		return "An equal call was allowed before and may have run, so the call required approval."
	default:
		return ""
	}
}

// Budget formats a session's call count and limit, as in "12 of 1,134 (macro)".
func Budget(budget outcome.Budget) string {
	return fmt.Sprintf("%s of %s (%v)", Number(budget.Calls), Number(budget.Limit), budget.Tier)
}

// Number formats a number with thousands separators: 48,285.
func Number(n int64) string {
	digits := strconv.FormatInt(n, 10)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// Owner formats an agent's owner, as in "owner acme" or "no owner". A self-registered agent has none.
func Owner(owner string) string {
	if owner == "" || owner == SharedOwner {
		return "no owner"
	}
	return "owner " + owner
}

// scoreLines returns one line for each of the four FATE scores, or nil if the proof has none.
func scoreLines(details *outcome.Details) (gates []Gate) {
	decision := details.Fate
	if decision == nil {
		return nil
	}

	scores := &decision.Scores
	texts := [...]string{
		fidelityText(details), accountabilityText(details), scores.Transparency.Reason.Phrase(), ethicsText(details),
	}
	for i, score := range scores.All() {
		gate := Gate{Name: score.Name, Text: texts[i], By: score.By}

		// A score that the sender claims can fail a call, but is never marked as passed, because nobody verified it.
		if score.Below(decision.Threshold) {
			gate.Mark = Failed
		} else if score.Measured() && score.By != fate.BySender {
			gate.Mark = Passed
		}
		gates = append(gates, gate)
	}
	return gates
}

func fidelityText(details *outcome.Details) string {
	reason := details.Fate.Scores.Fidelity.Reason
	if hidden := details.HiddenEffect(); reason == fate.ReasonHiddenEffect && hidden.Changes() {
		return "declared no changes, but " + EffectWithLabels(hidden)
	}
	return reason.Phrase()
}

// accountabilityText explains the accountability score, and adds the agent's owner and reputation if they are known.
func accountabilityText(details *outcome.Details) string {
	score := details.Fate.Scores.Accountability
	reason := score.Reason
	phrase := reason.Phrase()
	if reason == fate.ReasonReadOnly && score.By == fate.BySender {
		phrase = "the circuit breaker is open, but the sender declares only reads"
	}
	if reason == fate.ReasonApproved {
		phrase = "the circuit breaker is open, but the call was approved"
	}

	agent := details.Agent
	if agent == nil {
		return phrase
	}

	standing := fmt.Sprintf("%s, reputation %.2f", Owner(agent.Owner), agent.Reputation)
	if reason == fate.ReasonBreakerClosed {
		return standing
	}
	return phrase + "; " + standing
}

// ethicsText explains the ethics score: the rule, approval or claim that decided it, followed by the measured SNR.
func ethicsText(details *outcome.Details) string {
	score := details.Fate.Scores.Ethics
	ruling := details.Ruling

	text := score.Reason.Phrase()
	switch {
	case score.Reason == fate.ReasonClaimedSNR:
		text = "no rule blocks the call; the sender claims an SNR of " + Score(float64(score.Value))
	case score.By == fate.BySender && (score.Reason == fate.ReasonNoObjection || score.Reason == fate.ReasonSNRExempt):
		text = strings.Replace(text, "no rule blocks the call", "no rule blocks the declared effects", 1)
	case ruling == nil:
	case score.Reason == fate.ReasonRuleDenies, score.Reason == fate.ReasonRuleAsks:
		text = ruleText(ruling)
	case score.Reason == fate.ReasonApproved:
		text = approvalText(ruling)
	}

	if rating := details.Targets; rating != nil {
		return text + "; " + snrText(rating)
	}
	if score.Reason == fate.ReasonNoObjection {
		return text + "; SNR not measured"
	}
	return text
}

func snrText(rating *outcome.Rating) string { return "sender-measured SNR " + rating.String() }

func ruleText(ruling *outcome.RuleDecision) string {
	if ruling.Rule == "" {
		return "the sender requested an approval"
	}
	if ruling.Verdict == effect.Ask {
		return "rule " + ruling.Rule + " requires approval"
	}
	return "rule " + ruling.Rule
}

func approvalText(ruling *outcome.RuleDecision) string {
	signers := append(outcome.Signers(ruling.Also), cmp.Or(ruling.ApprovedBy, ruling.Approver))
	text := "approved by " + strings.Join(signers, " and ")
	switch ruling.Approval {
	case outcome.ApprovalPrompt:
		text = "left to the agent CLI's prompt, as reported by an attended agent"
	case outcome.ApprovalStanding:
		text += " in advance"
	}

	if ruling.Rule != "" {
		text += ", as required by rule " + ruling.Rule
	}
	return text
}

func isAboutApproval(reason string) bool {
	return strings.HasPrefix(reason, "approval-") || strings.HasPrefix(reason, "request-")
}

// denialLine returns the line of a denial that no FATE score explains.
func denialLine(code pci.Code, reason string, details *outcome.Details) Gate {
	gate := Gate{Name: "proof", Mark: Failed, Text: cmp.Or(reason, code.String()), By: fate.ByRegion}
	switch {
	case code == pci.RejectFateViolation && isAboutApproval(reason):
		gate.Name = "approval"
	case code == pci.RejectFateViolation && details.Ruling != nil:
		gate.Name = "ethics"
		gate.Text = ruleText(details.Ruling)
	case code == pci.RejectFateViolation:
		gate.Name = "FATE"
	case code == pci.RejectIhsanBelowMin, code == pci.RejectSNRBelowMin:
		gate.Name = "claims"
	case code == pci.RejectPolicyMismatch:
		gate.Name = "policy"
	case code == pci.RejectBudgetExceeded:
		gate.Name = "budget"
		if reason == outcome.ReasonBudgetExceeded && details.Budget != nil {
			gate.Text = "exhausted: " + Budget(*details.Budget)
		}
	case details.Unlicensed != nil:
		gate.Name = "license"
	case code == pci.RejectStateMismatch, details.Session != "":
		gate.Name = "session"
	}
	return gate
}

// scoreTolerance keeps a rounding error of floating point from lowering the last digit.
const scoreTolerance = 1e-9

// Score formats a score with two to four decimal places. It rounds down so that a score never appears to meet a
// threshold that it missed.
func Score(v float64) string {
	text := fmt.Sprintf("%.4f", math.Floor((v+scoreTolerance)*1e4)/1e4)
	return strings.TrimSuffix(strings.TrimSuffix(text, "0"), "0")
}

// Reason shortens a denial message to fit in a table row.
func Reason(gate wire.Gate, message string) string {
	first, _, _ := strings.Cut(message, ". ")
	return gate.Title() + ": " + strings.TrimSuffix(first, ".")
}

// WastedCalls describes how many of a session's tool calls made no progress. It returns "" if there are none.
func WastedCalls(t *wire.Trace) string {
	if t.Total.Calls == 0 {
		return ""
	}

	calls := format.Count(t.Total.Calls, "tool call", "tool calls")
	return fmt.Sprintf("The agent reported %d of %s as failed, repeated or reverted.", t.Total.Wasted, calls)
}
