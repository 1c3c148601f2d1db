package fsm

import (
	"cmp"
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fate"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// The constitution's rules judge transitions into computing, because an agent's tool calls are such transitions. The
// cost is bounded: a few comparisons for each of at most [effect.Max] effects and constitution.RulesMax rules.

// claimedApproval is data.approval of a transition.
type claimedApproval struct {
	click bool // a person approved the call in the agent CLI
	given bool // the state has a signed approval, for call
	call  [32]byte
}

func readClaimedApproval(o *pci.Object) (c claimedApproval) {
	text := o.OptionalText("approval", 64)
	switch {
	case text == "" && !o.Has("approval"):
	case text == outcome.ApprovalClick:
		c.click = true
	default:
		c.given = true
		c.call = readCallID(o, "approval", text)
	}
	return c
}

func readCallID(o *pci.Object, name, text string) (call [32]byte) {
	if !pci.DecodeHex(call[:], text) {
		o.Fault("data.%s must be the id of a call, 64 lower-case hexadecimal digits", name)
	}
	return call
}

// operationRead is the only operation_type that needs no effects.
const operationRead = "read"

func readCleared(data *pci.Object) []string {
	if !data.Has("cleared") {
		return nil
	}

	cleared := data.Texts("cleared", 2*constitution.RulesMax, constitution.ConditionIDBytesMax)
	slices.Sort(cleared)
	return cleared
}

// needsRules reports whether the rules judge a transition. reason is not "" if its form denies it already.
func (a *parsedAction) needsRules() (needed bool, reason string) {
	w := &a.work
	switch a.step.To {
	case session.Computing:
		if w.effects == nil && w.operation.Type != operationRead {
			return false, reasonEffects
		}
		return true, ""
	case session.Suspended:
		// It records a call that has run or was stopped. A denial could not prevent anything.
		return false, ""
	default:
		// If the step were accepted, it would look as if the rules had passed its call or checked its approval.
		describesCall := len(w.effects) > 0 || w.tool != "" || len(w.amounts) > 0
		if describesCall || w.approval.given || w.request != nil {
			return false, reasonEffectsState
		}
		return false, ""
	}
}

// decide applies the rules to a transition or a memory.
func (w *work) decide(rules []effect.Rule, who *effect.Who, fits func(*effect.Rule) bool) effect.Decision {
	clears := func(rule *effect.Rule) bool {
		_, found := slices.BinarySearch(w.cleared, rule.When.ID)
		return found
	}
	call := effect.Call{Who: who, Tool: w.toolName(), Effects: w.effects, Clears: clears, Fits: fits}
	return effect.Decide(rules, call)
}

// toolName returns the tool for rules and requests. A client that signs its own steps may name only the operation, and
// must not pass a tool's rules by that.
func (w *work) toolName() string { return cmp.Or(w.tool, w.operation.Name) }

// ruleDecision returns the ruling for a decision, which is nil if no rule applies. reason is "" if the rules let the
// work pass. If it names a signed approval, the caller must check that too.
func (w *work) ruleDecision(rules []effect.Rule, decision *effect.Decision) (r *outcome.RuleDecision, reason string) {
	if decision.Verdict == effect.Allow {
		return nil, ""
	}

	r = &outcome.RuleDecision{Rule: rules[decision.Rule].Name, Verdict: decision.Verdict}
	if decision.Effect >= 0 {
		r.Effect = w.effects[decision.Effect]
	}
	for _, i := range decision.Asking {
		w.asking = append(w.asking, &rules[i])
	}

	// Only the agent's own key says that there was a click.
	needsSignature := slices.ContainsFunc(w.asking, func(rule *effect.Rule) bool { return rule.By != "" })
	switch {
	case decision.Verdict == effect.Deny:
		return r, reasonFateRule
	case w.approval.click && !needsSignature:
		r.Approval = outcome.ApprovalClick
		return r, ""
	case w.approval.given:
		return r, ""
	default:
		return r, reasonApprovalNeeded
	}
}

// usesApproval reports whether a transition passes only if its signed approval is valid. That does not depend on the
// region's rules: an agent's machine may have stricter ones, and only the region can tell it whether a person signed.
func (a *parsedAction) usesApproval() bool {
	return a.step.To == session.Computing && a.work.approval.given
}

// onlyAsks reports whether a transition asks for an approval, and so must not run even if no rule of the region asks.
func (a *parsedAction) onlyAsks() bool {
	return a.step.To == session.Computing && a.work.request != nil
}

// approved returns the ruling of work that has used a signed approval. r is that of the rules, or nil.
func (w *work) approved(r *outcome.RuleDecision, kind string, used *approval) *outcome.RuleDecision {
	if r == nil {
		r = &outcome.RuleDecision{Verdict: effect.Allow}
		if len(w.effects) > 0 {
			r.Effect = w.effects[0]
		}
	}

	r.Approval = kind
	r.Approver = used.Approver
	r.ApprovedBy = used.ApprovedBy
	return r
}

// StepDecision is the decision about a transition under a constitution.
type StepDecision struct {
	RuleDecision *outcome.RuleDecision // nil if no rule matched
	Reason       string                // why the rules deny the transition; "" if they allow it
	Message      string                // Reason as a sentence
	Scores       fate.ScoreDecision    // of the gate FATE
}

// JudgeStep judges payload.data of a session.transition as the state machine does, but without its state. approved says
// whether the state has a usable approval of the call that the data names. The error is a [*pci.Reject] if the data is
// malformed. who may be nil; see [effect.Call]. Nothing counts as used of any limit.
func JudgeStep(
	con *constitution.Constitution, who *effect.Who, data pci.Value, snr float64, approved bool,
) (StepDecision, error) {
	o := pci.ReadObject(data)
	act := parsedAction{name: action.SessionTransition}
	act.readStep(o)
	if err := o.Done(); err != nil {
		return StepDecision{}, err
	}

	scores, err := FatePolicy(con)
	if err != nil {
		return StepDecision{}, err
	}

	needed, reason := act.needsRules()
	decision := StepDecision{Reason: reason}
	if needed {
		ruled := act.work.decide(con.Rules, who, func(rule *effect.Rule) bool {
			asked, valid := act.work.amountFor(&rule.Above)
			return valid && asked <= rule.Above.Most
		})
		decision.RuleDecision, decision.Reason = act.work.ruleDecision(con.Rules, &ruled)
	}

	if decision.Reason == "" && act.onlyAsks() {
		decision.Reason = reasonApprovalNeeded
	}
	if decision.Reason == "" && act.usesApproval() {
		if approved {
			decision.RuleDecision = act.work.approved(decision.RuleDecision, outcome.ApprovalSigned, &approval{})
		} else {
			decision.Reason = reasonApprovalNeeded
		}
	}

	if decision.Reason != "" {
		message := ruleMessage(con.Rules, decision.RuleDecision)
		decision.Message = explainRules(decision.RuleDecision, decision.Reason, message)
	}

	operation := act.work.scored(snr)
	decision.Scores = scores.Judge(&operation)
	return decision, nil
}

// ruleMessage returns the message of the rule that matched, "" if there is no such rule.
func ruleMessage(rules []effect.Rule, r *outcome.RuleDecision) string {
	for i := range rules {
		if r != nil && rules[i].Name == r.Rule {
			return rules[i].Message
		}
	}
	return ""
}

// applyRules judges a transition or a memory, and counts it toward the limits. It does not check a signed approval.
func (m *Machine) applyRules(eval *evaluation) error {
	var failed error
	exceeded := map[string]*outcome.Excess{}
	fits := func(rule *effect.Rule) bool {
		excess, err := m.countToward(rule, eval)
		failed = errors.Join(failed, err)
		exceeded[rule.Name] = excess
		return excess == nil
	}

	rules := m.policy.rules
	who := eval.sender.agent.Who()
	decision := eval.act.work.decide(rules, &who, fits)
	if failed != nil {
		return failed
	}

	for _, i := range decision.Trials {
		eval.out.Trials = append(eval.out.Trials, rules[i].Name)
	}
	ruling, reason := eval.act.work.ruleDecision(rules, &decision)
	if ruling != nil {
		ruling.Above = exceeded[ruling.Rule]
	}

	eval.out.Ruling = ruling
	if reason == reasonApprovalNeeded || (reason == "" && eval.act.onlyAsks()) {
		return m.askPerson(eval)
	}
	if reason != "" {
		return refuse(pci.RejectFateViolation, reason)
	}
	return nil
}

// judgeRules applies the rules to a transition, and uses the approval that the transition names.
func (m *Machine) judgeRules(eval *evaluation) error {
	needed, reason := eval.act.needsRules()
	if reason != "" {
		return refuse(pci.RejectFateViolation, reason)
	}
	if !needed {
		return nil
	}

	if err := m.applyRules(eval); err != nil {
		return err
	}
	if eval.act.usesApproval() {
		return m.spendApproval(eval)
	}
	return nil
}

// fromRules reports whether a denial comes from the constitution's rules, and so does not count against the agent.
func fromRules(reason string) bool {
	switch reason {
	case reasonFateRule, reasonEffects, reasonEffectsState,
		outcome.ReasonRequestRejected, outcome.ReasonRequestExpired, outcome.ReasonRequestsFull,
		reasonApprovalNeeded, reasonApprovalUnknown, reasonApprovalExpired, reasonApprovalSpent, reasonApprovalDiffers:
		return true
	}
	return false
}
