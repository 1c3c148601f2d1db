package fsm

import (
	"slices"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// CallContext is what the FATE gate knows about a call besides payload.data.
type CallContext struct {
	Policy      *constitution.Policy
	Analysis    *outcome.Analysis // nil if the input is private
	Who         *effect.Who       // may be nil; see [effect.Call]
	Attended    bool
	BreakerOpen bool
	ClaimedSNR  float64
}

// isCall reports whether the action is a tool call, which is a transition to computing.
func (a *parsedAction) isCall() bool {
	return a.name == action.SessionTransition && a.step.To == session.Computing
}

// posesAsCall reports whether a transition to another state has the fields of a call. If it were accepted, it would
// look as if FATE had passed that call.
func (a *parsedAction) posesAsCall() bool {
	// A step to suspended records a call that has already run or was stopped. A denial could not prevent anything.
	if a.isCall() || a.step.To == session.Suspended {
		return false
	}

	w := &a.work
	involvesPerson := w.approval.given || w.approval.click || w.request != nil
	return len(w.effects) > 0 || w.tool != "" || len(w.amounts) > 0 || involvesPerson
}

// judgeFate is the FATE gate. It scores only tool calls, because other transitions have nothing to measure.
func (m *Machine) judgeFate(eval *evaluation) error {
	if eval.act.posesAsCall() {
		return module.Deny(pci.RejectFateViolation, reasonEffectsState)
	}
	if !eval.act.isCall() {
		return nil
	}
	defer m.leave(m.enter(LayerFATE))

	agent := &eval.sender.Agent
	call := CallContext{
		Policy:      m.policy.applied,
		Analysis:    eval.analysis,
		Who:         new(agent.Who()),
		Attended:    agent.Attended,
		BreakerOpen: eval.standing.Open,
		ClaimedSNR:  eval.env.Metadata.SNRScore,
	}

	signed := &eval.act.work
	limits := limitCounter{machine: m, eval: eval}
	facts := signed.establish(&call, &eval.out.Details, limits.count)
	if limits.err != nil {
		return limits.err
	}

	// The scores are computed again if a signed approval turns out to be valid.
	decision := fate.Evaluate(&facts, call.Policy.FateMin)
	eval.out.Fate = &decision
	eval.violation = signed.forbidden || facts.FalseClick || decision.Scores.Fidelity.Value == 0

	if reason := finalDenial(&decision); reason != "" {
		return module.Deny(pci.RejectFateViolation, reason)
	}

	// A named approval must be valid even if the region needs none. The agent's machine may have stricter rules, and
	// only the region can tell it whether a person signed.
	if signed.approval.given {
		if err := m.spendApproval(eval); err != nil {
			return err
		}
		facts.Approved = true
		decision = fate.Evaluate(&facts, call.Policy.FateMin)
	}

	// A call with a request only asks, so it never runs.
	if !decision.Passed || signed.request != nil {
		return m.askPerson(eval)
	}
	return nil
}

// establish collects the facts about a call, except whether its signed approval is valid. It writes the added effects
// and the decision of the rules to out.
func (w *work) establish(call *CallContext, out *outcome.Details, count countFunc) fate.Facts {
	policy := call.Policy
	facts := fate.Facts{
		FalseClick:  w.approval.click && !call.Attended,
		BreakerOpen: call.BreakerOpen,
		ClaimedSNR:  call.ClaimedSNR,
		MeasuredSNR: fate.NotMeasured,
	}
	if w.targets.Rated() {
		facts.MeasuredSNR = fate.Value(w.targets.SNR())
		facts.SNRExempt = effect.GovernOutsideTargets(policy.Rules)
	}

	out.Added = w.combine(policy, call.Analysis, &facts)
	facts.EffectsUnknown = onlyUnknown(w.effects)
	facts.EffectsPartial = slices.ContainsFunc(w.effects, isUnknown)
	facts.DisclosureNeeded = effect.AnySelects(policy.Disclose, w.asCall(call.Who))

	verdict := w.applyRules(policy.Rules, call.Who, out, count)
	facts.RuleDenies = verdict == effect.Deny
	facts.RuleAsks = verdict == effect.Ask

	for _, rule := range facts.ApprovalRules(policy.FateMin) {
		w.hold(rule, out)
	}

	// Only the agent's own key says that there was a click, so a rule can demand a signature instead.
	needsSignature := slices.ContainsFunc(w.asking, func(rule *effect.Rule) bool { return rule.By != "" })
	clickSuffices := len(w.asking) > 0 && !needsSignature && !facts.RuleDenies
	if w.approval.click && call.Attended && clickSuffices {
		facts.Approved = true
		facts.Clicked = true
		out.Ruling.Approval = outcome.ApprovalClick
	}
	return facts
}

// hold adds a built-in rule to those that require approval.
func (w *work) hold(rule effect.Rule, out *outcome.Details) {
	w.asking = append(w.asking, &rule)
	if out.Ruling == nil {
		out.Ruling = &outcome.RuleDecision{Rule: rule.Name, Verdict: effect.Ask}
	}
}

// finalDenial returns the reason of a denial that no approval can lift, or "".
func finalDenial(decision *fate.Decision) string {
	scores := &decision.Scores
	switch {
	case scores.Ethics.Reason == fate.ReasonRuleDenies:
		return reasonFateRule
	case scores.Fidelity.Value == 0, scores.Transparency.Value == 0:
		return reasonFate
	case scores.Accountability.Reason == fate.ReasonFalseClick:
		return reasonFate
	default:
		return ""
	}
}

// StepDecision is the FATE gate's decision about a transition.
type StepDecision struct {
	outcome.Details        // only Added, Ruling, Trials, Targets and Fate, and only for a tool call
	Reason          string // why the gate denies the transition; "" if it passes
	Message         string // Reason as a sentence
}

// JudgeStep applies the FATE gate to payload.data of a session.transition, without a ledger. So no limit counts as
// used, and no signed approval as valid. The error is a [*pci.Reject] if the data is malformed.
func JudgeStep(call CallContext, data pci.Value) (StepDecision, error) {
	fields := pci.ReadObject(data)
	act := parsedAction{name: action.SessionTransition}
	act.readStep(fields)
	fields.OptionalText("region", entry.RegionNameBytesMax) // only a region can check it
	if err := fields.Done(); err != nil {
		return StepDecision{}, err
	}

	if act.posesAsCall() {
		return StepDecision{Reason: reasonEffectsState, Message: sentence(reasonEffectsState)}, nil
	}
	if !act.isCall() {
		return StepDecision{}, nil
	}

	var step StepDecision
	w := &act.work
	facts := w.establish(&call, &step.Details, func(rule *effect.Rule) *outcome.Excess {
		return w.excess(&rule.Above, 0)
	})
	step.Targets = w.rating()
	step.Fate = new(fate.Evaluate(&facts, call.Policy.FateMin))

	step.Reason = finalDenial(step.Fate)
	needsApproval := !step.Fate.Passed || w.request != nil || w.approval.given
	if step.Reason == "" && needsApproval {
		step.Reason = reasonApprovalNeeded
	}

	denial := Receipt{Reason: step.Reason, Details: step.Details}
	denial.RuleMessage = ruleMessage(call.Policy.Rules, step.Ruling)
	step.Message = denial.explain()
	return step, nil
}

// rating returns the measured SNR of the work, or nil if it has no targets.
func (w *work) rating() *outcome.Rating {
	if !w.targets.Rated() {
		return nil
	}
	return &outcome.Rating{Targets: w.targets, MeasuredSNR: w.targets.SNR()}
}
