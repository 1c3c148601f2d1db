// Package leaderanalysis derives the effects, amounts and conditions of a tool call from its input.
//
// A region's leader calls [Engine.Analyze] for each input it receives and records the result in the call's ledger
// entry. The result depends only on the call, its timestamp, its attachments, the policy, and [GuardVersion], so an
// auditor can check it with [Engine.Replay]. Input that cannot be analyzed is treated as unknown code.
//
// This package makes no decisions; the state machine applies the rules.
package leaderanalysis

import (
	"slices"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// codeVersion identifies the behavior of the analysis's code. Increment it with every change that can alter a result,
// including changes to the guard or a library. Otherwise auditors will attribute the difference to a dishonest leader.
const codeVersion = "3"

// GuardVersion identifies the behavior of the analysis, such as "3-3fa2c81d09be". Its second part changes by itself
// with the guard's tables and secret patterns.
func GuardVersion() string { return codeVersion + "-" + guard.TablesDigest() }

// Analyzer analyzes calls under one policy. It is safe for concurrent use.
type Analyzer struct {
	engine *Engine
	policy *constitution.Policy
}

// New returns an analyzer for a policy.
func New(policy *constitution.Policy) *Analyzer {
	return &Analyzer{engine: NewEngine(), policy: policy}
}

// Analyze analyzes payload.data of a session.transition with its attachments. It returns nil if the step is not a tool
// call, or if its input is private. Conditions read signedMicros, the envelope's timestamp, as now.
func (a *Analyzer) Analyze(data pci.Value, attachments []attachment.Attachment, signedMicros int64) *outcome.Analysis {
	return a.engine.Analyze(a.policy, data, attachments, signedMicros, nil)
}

// Engine analyzes calls under changing policies, for a leader or an auditor. It is safe for concurrent use.
type Engine struct {
	conditions *condition.Cache
	replayed   tagHistory
}

// NewEngine returns an engine.
func NewEngine() *Engine { return &Engine{conditions: condition.NewCache()} }

// Applies reports whether [Engine.Analyze] would return an analysis. It runs in linear time.
func (*Engine) Applies(data pci.Value, attachments []attachment.Attachment) bool {
	return readStep(data, attachments).isDisclosedCall()
}

// Analyze is like [Analyzer.Analyze] but uses the given policy. If yield is non-nil, it is called frequently and may
// block to let other work run. Yielding does not affect the result.
func (e *Engine) Analyze(
	policy *constitution.Policy, data pci.Value, attachments []attachment.Attachment, signedMicros int64, yield func(),
) (result *outcome.Analysis) {
	signed := readStep(data, attachments)
	if !signed.isDisclosedCall() {
		return nil
	}

	result = &outcome.Analysis{Guard: GuardVersion(), Policy: policy.ID}
	work := &call{
		step:         signed,
		signedMicros: signedMicros,
		policy:       policy,
		declared:     policy.Tools.Find(signed.tool),
		guard:        guard.New(guard.Config{Labels: policy.Labels, EffectsOnly: true, Yield: yield}),
		conditions:   e.conditions,
		yield:        yield,
		result:       result,
	}

	// A bug must neither stop the leader nor let the call pass.
	defer func() {
		if recover() != nil {
			work.unreadable = true
			result.DryRun = false
			work.writeResult()
		}
	}()

	work.readInput()
	work.findEffects()
	work.writeResult()
	return result
}

// call is the work on one analysis.
type call struct {
	*step
	signedMicros int64
	policy       *constitution.Policy
	declared     *effect.Declaration // may be nil
	guard        *guard.Guard
	conditions   *condition.Cache
	yield        func() // may be nil

	args       pci.Value      // the input, or its attachment
	arguments  map[string]any // the same for the guard
	unreadable bool           // the tool may read other arguments than these, or its directories are invalid

	budget          guard.Budget
	findings        []guard.Finding
	programs        []string
	unknownPrograms bool

	result *outcome.Analysis
}

// writeResult writes the effects, conditions and amounts to the result.
func (c *call) writeResult() {
	if c.unreadable {
		c.findings = append(c.findings, guard.Finding{Effect: guard.UnknownCode()})
	}

	isEmpty := c.input.Kind() != pci.NullKind && (c.args.Kind() == pci.NullKind || c.args.Canonical() == `""`)
	if c.unreadable || isEmpty {
		c.result.Gap = outcome.GapUnreadable
	}

	// Without arguments, finding nothing is no evidence that the call does nothing.
	if len(c.findings) == 0 && c.args.Kind() == pci.NullKind {
		c.findings = append(c.findings, guard.Finding{Effect: effect.UnknownTool()})
	}

	if len(c.findings) > 0 {
		// If there are too many effects, the last ones are replaced.
		slices.SortStableFunc(c.findings, func(a, b guard.Finding) int { return effect.BySeverity(a.Effect, b.Effect) })
		c.result.Effects = guard.Effects(c.findings)
	}

	isVisible := !c.unreadable && c.args.Kind() != pci.NullKind
	c.result.ReadOnly = isVisible && OnlyReads(c.tool, c.arguments, c.result.Effects)

	if c.input.Kind() != pci.NullKind {
		c.evaluateRules()
	}
}
