package fsm

import (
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

// ruleDecision applies the rules to a transition. r is nil if no rule matched, and reason is "" if the rules allow it.
// If the transition names a signed approval, the caller must check that too.
func (a *parsedAction) ruleDecision(rules []effect.Rule) (r *outcome.RuleDecision, reason string) {
	w := &a.work
	switch a.step.To {
	case session.Computing:
		if w.effects == nil && w.operation.Type != operationRead {
			return nil, reasonEffects
		}
		return w.ruleDecision(rules)
	case session.Suspended:
		// It records a call that has run or was stopped. A denial could not prevent anything.
		return nil, ""
	default:
		// If the step were accepted, it would look as if the rules had passed its effects or checked its approval.
		if len(w.effects) > 0 || w.approval.given {
			return nil, reasonEffectsState
		}
		return nil, ""
	}
}

// ruleDecision applies the rules to the effects of a transition or a memory. The results are those of
// [parsedAction.ruleDecision].
func (w *work) ruleDecision(rules []effect.Rule) (r *outcome.RuleDecision, reason string) {
	v := effect.Decide(rules, effect.Call{Effects: w.effects})
	if v.Verdict == effect.Allow {
		return nil, ""
	}

	r = &outcome.RuleDecision{Rule: rules[v.Rule].Name, Verdict: v.Verdict}
	if v.Effect >= 0 {
		r.Effect = w.effects[v.Effect]
	}

	switch {
	case v.Verdict == effect.Deny:
		return r, reasonFateRule
	case w.approval.click:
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

// approved returns the ruling of work that has used a signed approval. r is that of the rules, or nil.
func (w *work) approved(r *outcome.RuleDecision, kind, approver string) *outcome.RuleDecision {
	if len(w.effects) == 0 {
		return nil // a ruling is about an effect, and no rule anywhere can ask about work without one
	}
	if r == nil {
		r = &outcome.RuleDecision{Verdict: effect.Allow, Effect: w.effects[0]}
	}

	r.Approval = kind
	r.Approver = approver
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
// malformed.
func JudgeStep(con *constitution.Constitution, data pci.Value, snr float64, approved bool) (StepDecision, error) {
	o := pci.ReadObject(data)
	a := parsedAction{name: action.SessionTransition}
	a.readStep(o)
	if err := o.Done(); err != nil {
		return StepDecision{}, err
	}

	scores, err := FatePolicy(con)
	if err != nil {
		return StepDecision{}, err
	}

	var decision StepDecision
	decision.RuleDecision, decision.Reason = a.ruleDecision(con.Rules)
	if decision.Reason == "" && a.usesApproval() {
		if approved {
			decision.RuleDecision = a.work.approved(decision.RuleDecision, outcome.ApprovalSigned, "")
		} else {
			decision.Reason = reasonApprovalNeeded
		}
	}

	if decision.Reason != "" {
		decision.Message = explainRules(decision.RuleDecision, decision.Reason, ruleMessage(con, decision.RuleDecision))
	}

	operation := a.work.scored(snr)
	decision.Scores = scores.Judge(&operation)
	return decision, nil
}

// ruleMessage returns the message of the rule that matched, "" if the constitution has no such rule.
func ruleMessage(con *constitution.Constitution, r *outcome.RuleDecision) string {
	if r == nil || con == nil {
		return ""
	}
	if i := slices.IndexFunc(con.Rules, func(rule effect.Rule) bool { return rule.Name == r.Rule }); i >= 0 {
		return con.Rules[i].Message
	}
	return ""
}

// judgeRules applies the rules to a transition, and uses the approval that the transition names.
func (m *Machine) judgeRules(eval *evaluation) error {
	r, reason := eval.act.ruleDecision(m.constitution.Rules)
	eval.out.Ruling = r
	if reason != "" {
		return refuse(pci.RejectFateViolation, reason)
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
		reasonApprovalNeeded, reasonApprovalUnknown, reasonApprovalExpired, reasonApprovalSpent, reasonApprovalDiffers:
		return true
	}
	return false
}
