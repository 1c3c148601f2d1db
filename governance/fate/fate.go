// Package fate implements the FATE gate, which scores a tool call for fidelity, accountability, transparency and
// ethics.
//
// [Evaluate] computes four [Scores] from a set of established [Facts]. Each score is 1, 0, or [NotMeasured]; only the
// signal-to-noise ratio (SNR) produces fractional values. A call passes if the product of the measured scores meets a
// threshold.
//
// This package does not establish facts and cannot verify that a sender runs the call that it submitted.
package fate

// Input describes how much of a call's input the leader was able to analyze.
type Input uint8

// Values of [Input].
const (
	InputPrivate          Input = iota // the leader did not receive the input
	InputMissing                       // the call has no input
	InputUnreadable                    // the input is empty or is not unambiguous JSON
	InputNeedsDirectories              // it refers to files, but the call specifies no project directory
	InputNeedsDisk                     // it runs statements that are not in the input
	InputOpaque                        // the leader received it, but the tool's behavior is unknown
	InputPartial                       // it runs a program or code that the leader could not analyze
	InputAnalyzed
)

// Disclosed reports whether the leader could read the whole input.
func (i Input) Disclosed() bool {
	return i != InputPrivate && i != InputMissing && i != InputUnreadable
}

// Facts holds what the region has established about a call.
type Facts struct {
	Input Input
	// the call claims to be read-only, but the tool's declaration in the constitution contradicts that
	HidesDeclaredTool bool
	HidesEffect       bool // the call claims to be read-only, but its input contradicts that
	AmountDiffers     bool // a signed amount differs from the input
	DisclosureNeeded  bool // the constitution requires the input to be disclosed

	FalsePrompt bool // an unattended agent claims a prompt approval
	BreakerOpen bool
	OnlyReads   bool

	RuleDenies     bool
	RuleAsks       bool
	EffectsUnknown bool // the rules had no effect to evaluate
	EffectsPartial bool // some effects are unknown
	EffectsClaimed bool // neither the input nor the constitution confirms the signed effects
	Approved       bool // by a valid signature, or at the prompt of an attended machine
	Prompted       bool // it is a prompt approval

	ConditionClaimed bool // a rule does not apply only because the sender says that its condition is false

	ClaimedSNR  float64 // from 0 to 1
	MeasuredSNR Value   // measured by the agent's guard
	SNRExempt   bool    // the constitution's rules handle outside targets instead
}

// Decision is the result of the FATE gate.
type Decision struct {
	Scores    Scores  `json:"scores"`
	Composite float64 `json:"composite"` // product of the measured scores
	Threshold float64 `json:"threshold"`
	Passed    bool    `json:"passed"`
}

// HasMeasuredEthics reports whether the region itself measured the ethics score, which is the verdict of the rules on
// what the call does. The other three scores say nothing about that, so without it, their product (Composite) must not
// be presented as the call's score.
func (d *Decision) HasMeasuredEthics() bool {
	return d.Scores.Ethics.Measured() && d.Scores.Ethics.By == ByRegion
}

// Evaluate scores a tool call for fidelity, accountability, transparency and ethics (FATE). The call passes if the
// product of the scores reaches threshold, which must be positive. It does not allocate unless the result escapes.
func Evaluate(facts *Facts, threshold float64) *Decision {
	// Keep this function small enough to inline, so that the Decision can live on the caller's stack. Returning it by
	// value would cost as much as scoring.
	decision := &Decision{Threshold: threshold}
	decision.computeScores(facts)
	return decision
}

// computeScores fills in a tool call's four scores, their product, and whether it reaches d.Threshold. An unmeasured
// score counts as 1 in the product. In each score method, the first matching case wins, as in table F2 of
// docs/spec/governance.md.
func (d *Decision) computeScores(facts *Facts) {
	scores := &d.Scores
	scores.Fidelity = facts.scoreFidelity()
	scores.Accountability = facts.scoreAccountability()
	scores.Transparency = facts.scoreTransparency()
	scores.Ethics = facts.scoreEthics()

	d.Composite = float64(scores.Fidelity.productFactor() * scores.Accountability.productFactor() *
		scores.Transparency.productFactor() * scores.Ethics.productFactor())
	d.Passed = d.Composite >= d.Threshold
}

// scoreFidelity scores whether the sender's signed description of a tool call, its effects and amounts, is true. It is
// 0 if the constitution's declaration of the tool or the call's input contradicts it, 1 if the leader analyzed the
// whole input, and otherwise not measured. A [Score] also says who established it, and why.
func (f *Facts) scoreFidelity() Score {
	switch {
	case f.HidesDeclaredTool:
		return Score{0, ByRegion, ReasonHiddenEffect}
	case f.HidesEffect:
		return Score{0, ByLeader, ReasonHiddenEffect}
	case f.AmountDiffers:
		return Score{0, ByLeader, ReasonAmountDiffers}
	}

	switch f.Input {
	case InputAnalyzed:
		return Score{1, ByLeader, ReasonAnalyzed}
	case InputPartial:
		return Score{NotMeasured, BySender, ReasonPartlyUnknown}
	case InputUnreadable:
		return Score{NotMeasured, BySender, ReasonUnreadable}
	case InputOpaque:
		return Score{NotMeasured, BySender, ReasonUnknownTool}
	case InputNeedsDirectories:
		return Score{NotMeasured, BySender, ReasonNoDirectories}
	case InputNeedsDisk:
		return Score{NotMeasured, BySender, ReasonNoDisk}
	case InputMissing:
		return Score{NotMeasured, BySender, ReasonNoInput}
	default:
		return Score{NotMeasured, BySender, ReasonPrivateInput}
	}
}

// scoreAccountability scores whether the agent may make a tool call on its own. It is 0 if the agent claims that a user
// approved the call at a prompt, although it runs unattended (FalsePrompt). It is also 0 if repeated violations have
// opened the agent's circuit breaker, and the call is neither read-only nor approved.
func (f *Facts) scoreAccountability() Score {
	switch {
	case f.FalsePrompt:
		return Score{0, ByRegion, ReasonFalsePrompt}
	case !f.BreakerOpen:
		return Score{1, ByRegion, ReasonBreakerClosed}
	case f.OnlyReads:
		return Score{1, f.effectsSource(), ReasonReadOnly}
	case f.Approved:
		return f.approvedScore()
	default:
		return Score{0, ByRegion, ReasonBreakerOpen}
	}
}

// effectsSource returns who established the call's effects, and so any score of 1 that depends on them: the sender if
// nothing confirms the effects that it signed, and otherwise the region.
func (f *Facts) effectsSource() Source {
	if f.EffectsClaimed {
		return BySender
	}
	return ByRegion
}

// approvedScore returns the score of an approved call. The region verifies a signed approval, but a prompt approval
// is unsigned, and so only the sender's claim.
func (f *Facts) approvedScore() Score {
	if f.Prompted {
		return Score{1, BySender, ReasonApproved}
	}
	return Score{1, ByRegion, ReasonApproved}
}

// scoreTransparency scores whether the leader received a tool call's input, which a sender can otherwise keep private.
// It is measured only if the constitution requires that for this call.
func (f *Facts) scoreTransparency() Score {
	switch {
	case !f.DisclosureNeeded:
		return Score{NotMeasured, ByRegion, ReasonNotRequired}
	case !f.Input.Disclosed():
		return Score{0, ByLeader, ReasonUndisclosed}
	default:
		return Score{1, ByLeader, ReasonDisclosed}
	}
}

// scoreEthics scores a tool call by the verdict of the rules. If no rule objects, the score is the lower of two
// signal-to-noise ratios (SNR): the measured one, which is below 1 if a target of the call came from untrusted input,
// and the one that the sender claims. It is not measured if the rules could not fully evaluate the call.
func (f *Facts) scoreEthics() Score {
	switch {
	case f.RuleDenies:
		return Score{0, ByRegion, ReasonRuleDenies}
	// An approval overrides a rule that asks for one and a low SNR, but never a deny rule.
	case f.Approved:
		return f.approvedScore()
	case f.RuleAsks:
		return Score{0, ByRegion, ReasonRuleAsks}
	}

	hasNoise := f.MeasuredSNR != NotMeasured && f.MeasuredSNR < 1
	switch {
	case hasNoise && !f.SNRExempt && float64(f.MeasuredSNR) <= f.ClaimedSNR:
		return Score{f.MeasuredSNR, BySender, ReasonMeasuredSNR}
	case f.ClaimedSNR < 1:
		return Score{Value(f.ClaimedSNR), BySender, ReasonClaimedSNR}
	// A rule was skipped only because the sender says that its condition is false.
	case f.ConditionClaimed:
		return Score{NotMeasured, BySender, ReasonClaimedCondition}
	// Only an SNRExempt call gets here: the constitution has its own rules for targets from untrusted input, and none
	// of them objected.
	case hasNoise:
		return Score{1, f.effectsSource(), ReasonSNRExempt}
	case f.EffectsUnknown:
		return Score{NotMeasured, ByRegion, ReasonUnknownTool}
	case f.EffectsPartial:
		return Score{NotMeasured, ByRegion, ReasonPartlyUnknown}
	default:
		return Score{1, f.effectsSource(), ReasonNoObjection}
	}
}
