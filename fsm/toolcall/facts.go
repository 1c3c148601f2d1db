package toolcall

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/protocol/outcome"
)

// The state machine runs neither the guard nor CEL. The leader does, and proposes its analysis with the proof.

// Context is what the FATE gate knows about a call besides payload.data.
type Context struct {
	Policy      *constitution.Policy
	Analysis    *outcome.Analysis // nil if the input is private
	Who         *effect.Who       // may be nil; see [effect.Call]
	Attended    bool
	BreakerOpen bool
	ClaimedSNR  float64
}

// CollectFacts collects the facts that the FATE gate scores to allow or deny a tool call, except whether its signed
// approval is valid. It adds the effects (what the call does) and amounts that the region knows of to c, and applies
// the rules, using count for those with a limit. It writes the added effects and the rule decision to out.
//
// A prompt approval is given at the agent's own prompt. It counts only for an attended agent, which runs on a
// person's machine.
func (c *Call) CollectFacts(known *Context, out *outcome.Details, count CountFunc) fate.Facts {
	policy := known.Policy
	facts := fate.Facts{
		FalsePrompt: c.Approval.Prompt && !known.Attended,
		BreakerOpen: known.BreakerOpen,
		ClaimedSNR:  known.ClaimedSNR,
		MeasuredSNR: fate.NotMeasured,
	}

	// The measured signal-to-noise ratio (SNR) is low if the call's targets, such as addresses, came from untrusted
	// input. If the constitution has its own rule for that, the rule decides instead.
	if c.targets.Rated() {
		facts.MeasuredSNR = fate.Value(c.targets.SNR())
		facts.SNRExempt = effect.HasOriginRule(policy.Rules)
	}

	out.Added = c.mergeEvidence(policy, known.Analysis, &facts)
	facts.EffectsUnknown = areAllUnknown(c.Effects)
	facts.EffectsPartial = slices.ContainsFunc(c.Effects, effect.Effect.IsUnknown)
	call := c.toEffectCall(known.Who)
	facts.DisclosureNeeded = effect.AnySelects(policy.Disclose, call) || effect.NeedsInput(policy.Rules, call)

	verdict := c.ApplyRules(policy.Rules, known.Who, out, count)
	facts.RuleDenies = verdict == effect.Deny
	facts.RuleAsks = verdict == effect.Ask

	// A rule that was skipped because of a condition that the leader did not confirm rests only on the sender's claim.
	facts.ConditionClaimed = slices.ContainsFunc(c.decisiveConditions, func(id string) bool {
		return known.Analysis == nil || !slices.Contains(known.Analysis.Cleared, id)
	})

	// Built-in rules require approval for an open circuit breaker or a low SNR.
	for _, rule := range facts.ApprovalRules(policy.FateMin) {
		c.Hold(rule, out)
	}

	if len(c.ApprovalRules) > 0 && !facts.RuleDenies {
		facts.RuleDenies = c.denyIfSenderChoseTeam(known, out)
	}

	// A retry is not counted, so the amounts of its excess would be made up.
	if out.Retries != 0 && out.Ruling != nil {
		out.Ruling.Above = nil
	}
	if out.Repeats != 0 {
		c.holdRepeat(known, out)
		facts.RuleAsks = true
	}

	// Only the agent's own key attests a prompt approval, so it does not satisfy a rule that specifies the approver.
	needsSignature := slices.ContainsFunc(c.ApprovalRules, func(rule *effect.Rule) bool { return rule.By != "" })
	promptSuffices := len(c.ApprovalRules) > 0 && !needsSignature && !facts.RuleDenies
	if c.Approval.Prompt && known.Attended && promptSuffices {
		facts.Approved = true
		facts.Prompted = true
		out.Ruling.Approval = outcome.ApprovalPrompt
	}
	return facts
}

// Rating returns the call's measured signal-to-noise ratio, which is low if its targets, such as addresses, came from
// untrusted input. It returns nil if the call has no targets.
func (c *Call) Rating() *outcome.Rating {
	if !c.targets.Rated() {
		return nil
	}
	return &outcome.Rating{Targets: c.targets, MeasuredSNR: c.targets.SNR()}
}

// InputReceived reports whether the region got the call's input, or a part of it. The leader's analysis is nil if the
// sender kept the input private.
func (c *Call) InputReceived(analysis *outcome.Analysis) bool {
	return c.hasInput && analysis != nil
}

// Evidence returns what is known about the call's effects, which describe what it does: those that the sender signed,
// the constitution's declaration of its tool, and the leader's analysis of its input, which may be nil.
func (c *Call) Evidence(policy *constitution.Policy, analysis *outcome.Analysis) *effect.Evidence {
	evidence := &effect.Evidence{Signed: c.Effects, Declared: policy.Tools.Find(c.Tool), Rules: policy.Rules}
	if analysis != nil {
		evidence.Found = analysis.Effects
		evidence.DryRun = analysis.DryRun
		evidence.Complete = analysis.Complete()
	}
	return evidence
}

// mergeEvidence adds to the call what the region knows beyond the sender's claims: the effects (what the call does),
// amounts and condition results from the constitution's declaration of the tool, and from the leader's analysis of the
// input, which may be nil. It returns the added effects, and sets the facts that depend on them, such as whether the
// sender hid an effect.
func (c *Call) mergeEvidence(
	policy *constitution.Policy, analysis *outcome.Analysis, facts *fate.Facts,
) []effect.Effect {
	evidence := c.Evidence(policy, analysis)
	if analysis != nil {
		facts.AmountDiffers = c.AddAmounts(analysis.Amounts)
		c.mergeConditionResults(analysis)
	}
	facts.Input = c.classifyInput(analysis)
	declared, isDeclared := evidence.Declared.Effect(evidence.DryRun)

	// A sender that omits its effects claims nothing, so it cannot contradict itself.
	claimsNoChange := c.Effects != nil && (len(c.Effects) == 0 || effect.OnlyReads(c.Effects))
	if claimsNoChange {
		facts.HidesDeclaredTool = declared.Changes()
		facts.HidesEffect = analysis != nil && analysis.ProvesChange()
	}

	added := evidence.Added()
	c.Effects = effect.Union(c.Effects, added)
	facts.OnlyReads = c.isReadOnly(analysis, facts.Input)

	// The signed effects are only a claim if neither the input nor a declaration confirms them.
	unseen := !facts.Input.Disclosed() || facts.Input == fate.InputOpaque
	facts.EffectsClaimed = unseen && !isDeclared
	return added
}

// isReadOnly reports whether the call only reads, and may therefore run although the agent's circuit breaker is open.
// analysis is what the leader derived from the call's input, or nil, and input says how much of it the leader
// understood.
func (c *Call) isReadOnly(analysis *outcome.Analysis, input fate.Input) bool {
	if analysis != nil && analysis.ReadOnly {
		return len(c.Effects) == 0 || effect.OnlyReads(c.Effects)
	}

	// A call's listed effects omit changes that are usually harmless, such as a POST request. They are enough by
	// themselves only if the leader could not analyze the input.
	return input != fate.InputAnalyzed && input != fate.InputPartial && effect.OnlyReads(c.Effects)
}

// classifyInput returns how much of the call's input the leader received and could analyze. analysis is nil if the
// sender kept the input private. Its Gap says why it is incomplete, and its Effects say what the call was found to do.
func (c *Call) classifyInput(analysis *outcome.Analysis) fate.Input {
	switch {
	case !c.hasInput:
		return fate.InputMissing
	case analysis == nil:
		return fate.InputPrivate
	case analysis.Gap == outcome.GapUnreadable:
		return fate.InputUnreadable
	case analysis.Gap == outcome.GapDirectories:
		return fate.InputNeedsDirectories
	case analysis.Gap == outcome.GapDisk:
		return fate.InputNeedsDisk
	case areAllUnknown(analysis.Effects):
		return fate.InputOpaque
	case slices.ContainsFunc(analysis.Effects, effect.Effect.IsUnknown):
		return fate.InputPartial
	default:
		return fate.InputAnalyzed
	}
}

// areAllUnknown reports whether a call has effects, which describe what it does, but none says what it acts on.
func areAllUnknown(effects []effect.Effect) bool {
	isKnown := func(e effect.Effect) bool { return e.What != effect.UnknownNoun }
	return len(effects) > 0 && !slices.ContainsFunc(effects, isKnown)
}

// AddAmounts merges the numeric arguments that the leader found in the call's input into those that the sender signed.
// It adds the valid (in range) ones that the sender omitted, and reports whether a signed one differs. Two invalid
// values do not count as different.
func (c *Call) AddAmounts(analyzed []outcome.Amount) (differs bool) {
	for _, found := range analyzed {
		at := slices.IndexFunc(c.Amounts, func(a outcome.Amount) bool { return a.Argument == found.Argument })
		if at < 0 {
			if found.Valid() {
				c.Amounts = append(c.Amounts, found)
			}
			continue
		}

		signed := c.Amounts[at]
		if signed != found && (signed.Valid() || found.Valid()) {
			differs = true
		}
	}

	slices.SortFunc(c.Amounts, func(a, b outcome.Amount) int { return cmp.Compare(a.Argument, b.Argument) })
	return differs
}

// mergeConditionResults replaces the sender's result with the leader's for each rule condition that the leader
// evaluated: analysis.Cleared has the IDs of those that were false, and analysis.Held the rest. Other conditions need
// the agent's context or history, so they remain the sender's claim.
func (c *Call) mergeConditionResults(analysis *outcome.Analysis) {
	isNotFalse := func(id string) bool {
		_, held := slices.BinarySearch(analysis.Held, id)
		return held
	}

	c.falseConditions = append(c.falseConditions, analysis.Cleared...)
	c.falseConditions = slices.DeleteFunc(c.falseConditions, isNotFalse)
	slices.Sort(c.falseConditions)
}
