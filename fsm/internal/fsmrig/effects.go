package fsmrig

import (
	"cmp"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// Effects of tool calls. [fsmtest.Rules] deny DeletesHome, require approval of DiscardsEdits, and allow the others.
//
//nolint:gochecknoglobals // constant values
var (
	ReadsFiles    = effect.Effect{Does: effect.Read, What: effect.Files, Where: effect.InProject}
	WritesFiles   = effect.Effect{Does: effect.Write, What: effect.Files, Where: effect.InProject}
	RunsCode      = effect.Effect{Does: "run", What: "code", Where: "project"}
	DeletesHome   = effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}
	DiscardsEdits = effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true}
	SendsMoney    = effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	SendsData     = effect.Effect{Does: effect.Send, What: effect.Data, Where: effect.Remote}
	SendsOutside  = effect.Effect{
		Does: effect.Send, What: effect.Data, Where: effect.Remote, TargetOrigin: effect.Outside,
	}
)

// AnalysisOf returns the leader's analysis of an input with these effects.
func AnalysisOf(effects ...effect.Effect) *outcome.Analysis {
	return &outcome.Analysis{Guard: "test", Effects: effect.Normalize(effects)}
}

// ReadOnlyAnalysisOf is like [AnalysisOf], for an input that certainly changes nothing.
func ReadOnlyAnalysisOf(effects ...effect.Effect) *outcome.Analysis {
	analysis := AnalysisOf(effects...)
	analysis.ReadOnly = true
	return analysis
}

// AnalysisWithAmount returns the analysis of an input whose argument "amount" has this value.
func AnalysisWithAmount(amount int64) *outcome.Analysis {
	return &outcome.Analysis{Amounts: []outcome.Amount{{Argument: "amount", Millionths: amount * effect.AmountUnit}}}
}

// WithActivePolicy returns a copy of an analysis that names the active policy, unless it already names one. It returns
// nil for nil.
func (r *Rig) WithActivePolicy(analysis *outcome.Analysis) *outcome.Analysis {
	if analysis == nil {
		return nil
	}

	named := *analysis
	named.Policy = cmp.Or(named.Policy, r.Machine.Policy().ID)
	return &named
}

// SubmitWithAnalysis submits a proof with the leader's analysis, which may be nil.
func (r *Rig) SubmitWithAnalysis(env *pci.Envelope, analysis *outcome.Analysis) fsm.Receipt {
	r.T.Helper()
	return r.Apply(fsm.EncodeProofs(r.Now, [][]byte{env.Canonical()}, r.WithActivePolicy(analysis))).Receipts[0]
}
