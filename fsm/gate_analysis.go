package fsm

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// The state machine runs neither the guard nor CEL. The leader does, and proposes its analysis with the proof. This
// file combines that analysis with what the sender signed. It never removes a signed effect or lowers a signed amount.

// analysisRoomBytes is the room that the largest envelope leaves for an analysis in an entry.
const analysisRoomBytes = 2 << 10

// checkAnalysis denies a proof whose analysis cannot be used. Such a proof gets no entry.
func (m *Machine) checkAnalysis(eval *evaluation) error {
	analysis := eval.analysis

	// Whoever relays a proof can drop its attachments. That must neither change the verdict nor use up the proof.
	lacksAttachment := analysis == nil || analysis.Gap == outcome.GapPrivate
	if lacksAttachment && eval.act.isCall() && eval.act.work.promisesAttachments {
		return pci.Rejectf(pci.RejectSchema, "an attachment of the call's input or folders is missing: "+
			"send it again with them, or leave out data.folders to keep the input private")
	}

	if analysis == nil {
		return nil
	}
	if !eval.act.isCall() {
		return pci.Rejectf(pci.RejectInternalError, "the leader analyzed a proof that is not a tool call")
	}

	// The rules changed while the proof was queued, so labels, declarations or conditions may be missing.
	if analysis.Policy != m.policy.applied.ID {
		return module.Deny(pci.RejectRateLimited, ReasonAnalysisStale)
	}

	size, err := analysis.Check()
	if err != nil {
		return pci.Rejectf(pci.RejectInternalError, "the leader's analysis is malformed: %v", err)
	}

	// The analysis counts twice, because the outcome repeats its effects.
	if len(eval.env.Canonical())+2*size > pci.EnvelopeBytesMax+analysisRoomBytes {
		return pci.Rejectf(pci.RejectSchema, "the call and its analysis do not fit in one ledger entry: "+
			"send the input as an attachment, or split the call")
	}

	labelBytes := 0
	for _, found := range analysis.Effects {
		labelBytes += len(found.Labels)
	}
	if labelBytes > outcome.AddedLabelBytesMax {
		return pci.Rejectf(pci.RejectSchema, "the call's effects have too many labels for one receipt: split the call")
	}
	return nil
}

// combine completes the work with the constitution's declaration of its tool, and with the leader's analysis, which may
// be nil. It returns the added effects, and sets the facts that depend on them.
func (w *work) combine(policy *constitution.Policy, analysis *outcome.Analysis, facts *fate.Facts) []effect.Effect {
	evidence := effect.Evidence{Signed: w.effects, Declared: policy.Tools.Find(w.tool)}
	if analysis != nil {
		evidence.Found = analysis.Effects
		evidence.DryRun = analysis.DryRun
		evidence.Complete = analysis.Complete()

		facts.AmountDiffers = w.addAmounts(analysis.Amounts)
		w.replaceConditions(analysis)
	}
	facts.Input = w.inputState(analysis)
	declared, isDeclared := evidence.Declared.Effect(evidence.DryRun)

	// A sender that omits its effects claims nothing, so it cannot contradict itself.
	claimsNoChange := w.effects != nil && (len(w.effects) == 0 || effect.OnlyReads(w.effects))
	if claimsNoChange {
		facts.HidesDeclaredTool = declared.Changes()
		facts.HidesEffect = analysis != nil && analysis.ProvesChange()
	}

	added := evidence.Added()
	w.effects = effect.Union(w.effects, added)
	facts.OnlyReads = w.onlyReads(analysis, facts.Input)

	unseen := !facts.Input.Disclosed() || facts.Input == fate.InputOpaque
	facts.EffectsClaimed = unseen && !isDeclared
	return added
}

// onlyReads reports whether an open breaker lets the call pass. Effects leave out changes that usually do no harm, such
// as a POST request, so they decide alone only if the leader could not analyze the input.
func (w *work) onlyReads(analysis *outcome.Analysis, input fate.Input) bool {
	if analysis != nil && analysis.ReadOnly {
		return len(w.effects) == 0 || effect.OnlyReads(w.effects)
	}
	return input != fate.InputAnalyzed && input != fate.InputPartial && effect.OnlyReads(w.effects)
}

func (w *work) inputState(analysis *outcome.Analysis) fate.Input {
	switch {
	case !w.hasInput:
		return fate.InputMissing
	case analysis == nil || analysis.Gap == outcome.GapPrivate:
		return fate.InputPrivate
	case analysis.Gap == outcome.GapUnreadable:
		return fate.InputUnreadable
	case analysis.Gap == outcome.GapDirectories:
		return fate.InputNeedsDirectories
	case analysis.Gap == outcome.GapDisk:
		return fate.InputNeedsDisk
	case onlyUnknown(analysis.Effects):
		return fate.InputOpaque
	case slices.ContainsFunc(analysis.Effects, isUnknown):
		return fate.InputPartial
	default:
		return fate.InputAnalyzed
	}
}

// isUnknown reports whether an effect represents a tool, a program or code that the guard could not follow.
func isUnknown(e effect.Effect) bool {
	return e.What == effect.UnknownNoun || (e.What == effect.Code && e.Where == effect.UnknownPlace)
}

// onlyUnknown reports whether a call has effects, and nothing is known about any of them.
func onlyUnknown(effects []effect.Effect) bool {
	isKnown := func(e effect.Effect) bool { return e.What != effect.UnknownNoun }
	return len(effects) > 0 && !slices.ContainsFunc(effects, isKnown)
}

// addAmounts adds the valid amounts that the sender did not sign. It reports whether a signed one differs.
func (w *work) addAmounts(analyzed []outcome.Amount) (differs bool) {
	for _, found := range analyzed {
		at := slices.IndexFunc(w.amounts, func(a outcome.Amount) bool { return a.Argument == found.Argument })
		if at < 0 {
			if found.Valid() {
				w.amounts = append(w.amounts, found)
			}
			continue
		}

		signed := w.amounts[at]
		if signed != found && (signed.Valid() || found.Valid()) {
			differs = true
		}
	}

	slices.SortFunc(w.amounts, func(a, b outcome.Amount) int { return cmp.Compare(a.Argument, b.Argument) })
	return differs
}

// replaceConditions takes the leader's result for each condition that it evaluated. The others need the agent's
// context or history, and remain the sender's word.
func (w *work) replaceConditions(analysis *outcome.Analysis) {
	isHeld := func(id string) bool {
		_, held := slices.BinarySearch(analysis.Held, id)
		return held
	}

	w.cleared = append(w.cleared, analysis.Cleared...)
	w.cleared = slices.DeleteFunc(w.cleared, isHeld)
	slices.Sort(w.cleared)
}

// Policy returns the active policy, or nil before genesis. Any goroutine may call it.
func (m *Machine) Policy() *constitution.Policy {
	if active := m.inForce.Load(); active != nil {
		return active.applied
	}
	return nil
}

// Policy returns the active policy, or nil before genesis.
func (v *View) Policy() *constitution.Policy {
	if v.doc == nil {
		return nil
	}
	return v.doc.applied
}
