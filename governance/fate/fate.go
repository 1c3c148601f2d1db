// Package fate implements the FATE gate, which scores a tool call for fidelity, accountability, transparency and
// ethics.
//
// [Evaluate] turns established [Facts] into four [Scores]. Each is 1, 0 or [NotMeasured]; only the signal-to-noise
// ratio (SNR) gives fractions. A call passes if the product of the measured scores reaches a threshold.
//
// The package does not establish facts, and cannot know whether a sender runs the call that it submitted.
package fate

// Input says how much the leader learned from a call's input.
type Input uint8

// What became of an input.
const (
	InputPrivate          Input = iota // the leader did not receive all of it
	InputMissing                       // the call has none
	InputUnreadable                    // it is empty, or not JSON with a single meaning
	InputNeedsDirectories              // it names files, but the call does not say where its project is
	InputNeedsDisk                     // it runs statements that are not in the input
	InputOpaque                        // the leader received it, but nothing says what the tool does
	InputPartial                       // it runs a program or code that the leader could not follow
	InputAnalyzed
)

// Disclosed reports whether the leader could read the whole input.
func (i Input) Disclosed() bool {
	return i != InputPrivate && i != InputMissing && i != InputUnreadable
}

// Facts is what the region has established about a call.
type Facts struct {
	Input             Input
	HidesDeclaredTool bool // the call claims to only read, but the constitution declares that its tool does more
	HidesEffect       bool // the call claims to only read, but its input does more
	AmountDiffers     bool // a signed amount is not the one in the input
	DisclosureNeeded  bool // the constitution demands the input

	FalseClick  bool // an unattended agent claims that a person clicked
	BreakerOpen bool
	OnlyReads   bool

	RuleDenies     bool
	RuleAsks       bool
	EffectsUnknown bool // the rules had no effect to evaluate
	EffectsPartial bool // some effects are unknown
	EffectsClaimed bool // neither the input nor the constitution confirms the signed effects
	Approved       bool // by a valid signature, or by a click on an attended machine
	Clicked        bool // the approval is a click

	ClaimedSNR  float64 // from 0 to 1
	MeasuredSNR Value   // by the agent's guard
	SNRExempt   bool    // the constitution's rules decide about outside targets instead
}

// Decision is the result of the FATE gate.
type Decision struct {
	Scores    Scores  `json:"scores"`
	Composite float64 `json:"composite"` // product of the measured scores
	Threshold float64 `json:"threshold"`
	Passed    bool    `json:"passed"`
}

// Evaluate scores a call. threshold must be above 0. It does not allocate.
func Evaluate(facts *Facts, threshold float64) (decision Decision) {
	scores := &decision.Scores
	scores.Fidelity = facts.fidelity()
	scores.Accountability = facts.accountability()
	scores.Transparency = facts.transparency()
	scores.Ethics = facts.ethics()

	decision.Composite = float64(scores.Fidelity.factor() * scores.Accountability.factor() *
		scores.Transparency.factor() * scores.Ethics.factor())
	decision.Threshold = threshold
	decision.Passed = decision.Composite >= threshold
	return decision
}

// fidelity asks whether the declaration contradicts the call.
func (f *Facts) fidelity() Score {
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

// accountability asks whether the agent may act on its own, and whether its approval came from a person.
func (f *Facts) accountability() Score {
	switch {
	case f.FalseClick:
		return Score{0, ByRegion, ReasonFalseClick}
	case !f.BreakerOpen:
		return Score{1, ByRegion, ReasonBreakerClosed}
	case f.OnlyReads:
		return Score{1, f.allowedBy(), ReasonReadOnly}
	case f.Approved:
		return f.approval()
	default:
		return Score{0, ByRegion, ReasonBreakerOpen}
	}
}

// allowedBy returns the source of a score that is 1 because of the call's effects.
func (f *Facts) allowedBy() Source {
	if f.EffectsClaimed {
		return BySender
	}
	return ByRegion
}

// approval is the score of an approved call. The region verifies a signature, but a click is the sender's word.
func (f *Facts) approval() Score {
	if f.Clicked {
		return Score{1, BySender, ReasonApproved}
	}
	return Score{1, ByRegion, ReasonApproved}
}

// transparency asks whether demanded input has arrived.
func (f *Facts) transparency() Score {
	switch {
	case !f.DisclosureNeeded:
		return Score{NotMeasured, ByRegion, ReasonNotRequired}
	case !f.Input.Disclosed():
		return Score{0, ByLeader, ReasonUndisclosed}
	default:
		return Score{1, ByLeader, ReasonDisclosed}
	}
}

// ethics is the verdict of the rules, and then the lower of the measured and the claimed SNR.
func (f *Facts) ethics() Score {
	switch {
	case f.RuleDenies:
		return Score{0, ByRegion, ReasonRuleDenies}
	case f.Approved:
		return f.approval()
	case f.RuleAsks:
		return Score{0, ByRegion, ReasonRuleAsks}
	}

	noisy := f.MeasuredSNR != NotMeasured && f.MeasuredSNR < 1
	switch {
	case noisy && !f.SNRExempt && float64(f.MeasuredSNR) <= f.ClaimedSNR:
		return Score{f.MeasuredSNR, BySender, ReasonMeasuredSNR}
	case f.ClaimedSNR < 1:
		return Score{Value(f.ClaimedSNR), BySender, ReasonClaimedSNR}
	case noisy:
		return Score{1, f.allowedBy(), ReasonSNRExempt}
	case f.EffectsUnknown:
		return Score{NotMeasured, ByRegion, ReasonUnknownTool}
	case f.EffectsPartial:
		return Score{NotMeasured, ByRegion, ReasonPartlyUnknown}
	default:
		return Score{1, f.allowedBy(), ReasonNoObjection}
	}
}
