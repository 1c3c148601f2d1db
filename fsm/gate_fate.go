package fsm

import (
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// isCall reports whether the action is a tool call, which is a transition to the session state computing.
func (a *parsedAction) isCall() bool {
	return a.name == action.SessionTransition && a.step.To == session.Computing
}

// posesAsCall reports whether a transition that is not a tool call nevertheless has the fields of one, such as a tool
// or effects.
func (a *parsedAction) posesAsCall() bool {
	// A step to suspended records a call that has already run or was stopped. A denial could not prevent anything.
	return !a.isCall() && a.step.To != session.Suspended && a.call.IsDescribed()
}

// checkFate is the FATE gate, which scores a tool call for fidelity, accountability, transparency and ethics. It
// applies the policy's rules, computes the scores, and uses up the human approval that the call references, if any. It
// then passes the call, denies it, or holds it for approval. Other transitions are not scored.
func (m *Machine) checkFate(eval *evaluation) error {
	// If a step that is not scored could describe a call, its entry would look as if FATE had passed that call.
	if eval.act.posesAsCall() {
		return module.Deny(pci.RejectFateViolation, reasonEffectsState)
	}
	if !eval.act.isCall() {
		return nil
	}
	defer m.leaveLayer(m.enterLayer(LayerFATE))

	agent := &eval.sender.Agent
	fateContext := toolcall.Context{
		Policy:      m.policy.effective,
		Analysis:    eval.analysis,
		Who:         new(agent.Who()),
		Attended:    agent.Attended,
		BreakerOpen: eval.agentState.BreakerOpen(),
		ClaimedSNR:  eval.env.Metadata.SNRScore,
	}

	attempt := eval.approvalAttempt()
	if err := approvals.FindEarlier(m.exec(), attempt); err != nil {
		return err
	}

	call := &eval.act.call
	limits := limitCounter{machine: m, eval: eval}
	facts := call.CollectFacts(&fateContext, &eval.out.Details, limits.count)
	if limits.err != nil {
		return limits.err
	}

	// The scores are computed again if a signed approval turns out to be valid.
	eval.out.Fate = fate.Evaluate(&facts, fateContext.Policy.FateMin)

	// These two lower the agent's reputation later. A false prompt is a claim that the call was approved at the
	// agent's prompt, by an agent that is not registered as having one.
	eval.forbidden = call.Forbidden
	eval.madeFalseClaim = facts.FalsePrompt || eval.out.Fate.Scores.Fidelity.Value == 0

	// Deny before spending or requesting an approval, because no approval could make this call pass.
	if reason := unapprovableReason(eval.out.Fate); reason != "" {
		return module.Deny(pci.RejectFateViolation, reason)
	}

	// A referenced approval must be valid even if the region requires none. The agent's machine may have stricter
	// rules, and only the region can tell it whether a person signed.
	if call.Approval.Given {
		if err := approvals.Spend(m.exec(), attempt); err != nil {
			return err
		}
		facts.Approved = true
		eval.out.Fate = fate.Evaluate(&facts, fateContext.Policy.FateMin)
	}

	// A step with data.request only requests approval, so its call must not run, even if it passed.
	if !eval.out.Fate.Passed || call.Request != nil {
		return m.requireApproval(eval)
	}
	return approvals.Remember(m.exec(), attempt)
}

// limitCounter adapts [accounting.CountCall] to a [toolcall.CountFunc], which cannot return an error. Check err after
// using it.
type limitCounter struct {
	machine *Machine
	eval    *evaluation
	err     error
}

// count adds the tool call to the agent's usage of the limit that a rule sets. It returns nil unless the call exceeds
// the limit. A storage error is saved in c.err.
func (c *limitCounter) count(rule *effect.Rule) *outcome.Excess {
	// The first attempt of a retry was counted. The retry is above the limit only if that attempt was.
	if call := &c.eval.act.call; c.eval.out.Retries != 0 {
		if !slices.Contains(call.EarlierRules, rule.Name) {
			return nil
		}
		return call.Excess(&rule.Above, rule.Above.Most)
	}

	excess, err := accounting.CountCall(c.machine.exec(), &c.eval.sender.Agent, &c.eval.act.call, c.eval.analysis, rule)
	c.err = errors.Join(c.err, err)
	return excess
}

// approvalAttempt describes the proof's tool call or memory for package approvals.
func (eval *evaluation) approvalAttempt() *approvals.Attempt {
	return &approvals.Attempt{
		Proof:    eval.env,
		Analysis: eval.analysis,
		Sender:   &eval.sender.Sender,
		Call:     &eval.act.call,
		Outcome:  &eval.out.Details,
	}
}

// requireApproval denies a tool call or a memory.store that requires human approval, so it always returns an error. A
// denial discards the proof's writes, so a new approval request is kept in eval until [Machine.recordRequest] stores
// it.
func (m *Machine) requireApproval(eval *evaluation) (err error) {
	eval.newRequest, err = approvals.RequireApproval(m.exec(), eval.approvalAttempt())
	return err
}

// recordRequest stores the approval request that [Machine.requireApproval] created, if any. Call it once the denied
// proof is certain to get an entry.
func (m *Machine) recordRequest(eval *evaluation) error {
	if eval.newRequest == nil {
		return nil
	}

	defer m.actionTxn.Merge()
	return approvals.SaveRequest(m.exec(), &eval.sender.Agent, eval.newRequest)
}

// unapprovableReason returns the denial reason if one of a tool call's four scores is 0 in a way that no human approval
// can override. Otherwise it returns "".
func unapprovableReason(decision *fate.Decision) string {
	scores := &decision.Scores
	switch {
	case scores.Ethics.Reason == fate.ReasonRuleDenies:
		return reasonFateRule
	case scores.Fidelity.Value == 0, scores.Transparency.Value == 0:
		return reasonFate
	case scores.Accountability.Reason == fate.ReasonFalsePrompt:
		// The agent claims that a user confirmed the call at its prompt, but it is not registered as attended.
		return reasonFate
	default:
		return ""
	}
}

// StepDecision is the FATE gate's decision about a transition.
type StepDecision struct {
	outcome.Details        // only Verdict, Added, Ruling, AuditRules, Targets and Fate, and only for a tool call
	Reason          string // why the gate denies the transition; "" if it passes
	Message         string // Reason as a sentence
}

// EvaluateStep predicts the decision of the FATE gate, which applies the policy's rules to a tool call and scores it,
// for payload.data of a session.transition. It has no ledger, so it treats all limits as unused, and all signed
// approvals as invalid. The error is a [*pci.Reject] if the data is malformed.
func EvaluateStep(call toolcall.Context, data pci.Value) (StepDecision, error) {
	fields := pci.ReadObject(data)
	act := parsedAction{name: action.SessionTransition}
	act.readStep(fields)
	fields.OptionalText("region", entry.RegionNameBytesMax) // only a region can check it
	if err := fields.Done(); err != nil {
		return StepDecision{}, err
	}

	var step StepDecision
	if act.posesAsCall() {
		step.Verdict = outcome.Denied
		step.Reason = reasonEffectsState
		step.Message = explainReason(reasonEffectsState)
		return step, nil
	}
	if !act.isCall() {
		// The step only records a call that has already run or was stopped.
		if act.call.IsDescribed() {
			step.Verdict = outcome.Recorded
		}
		return step, nil
	}

	signed := &act.call
	facts := signed.CollectFacts(&call, &step.Details, func(rule *effect.Rule) *outcome.Excess {
		if rule.Above.Each != "" && (call.Analysis == nil || call.Analysis.Values[rule.Name] == "") {
			return toolcall.Uncountable(&rule.Above)
		}
		return signed.Excess(&rule.Above, 0)
	})
	step.Targets = signed.Rating()
	step.Fate = fate.Evaluate(&facts, call.Policy.FateMin)

	step.Reason = unapprovableReason(step.Fate)
	needsApproval := !step.Fate.Passed || signed.Request != nil || signed.Approval.Given
	if step.Reason == "" && needsApproval {
		step.Reason = outcome.ReasonApprovalNeeded
	}
	const isEvaluated = true
	isAccepted := step.Reason == ""
	step.Verdict = verdictOf(isAccepted, step.Reason, isEvaluated)

	denial := Receipt{Reason: step.Reason, Details: step.Details}
	denial.RuleMessage = ruleMessage(call.Policy.Rules, step.Ruling)
	step.Message = denial.detailedMessage()
	return step, nil
}
