package fsm

import (
	"cmp"

	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// analysisHeadroomBytes is the space for an analysis in an entry that holds an envelope of the maximum size.
const analysisHeadroomBytes = 1280

// checkAnalysis validates the analysis of a tool call: the effects that the leader found in the call's input, and
// proposed along with the proof. It denies the proof if the analysis is missing, stale, malformed or too large. Its
// denials create no ledger entry.
func (m *Machine) checkAnalysis(eval *evaluation) error {
	analysis := eval.analysis

	// The input travels beside the proof as an attachment. The leader rejects a call without it, so that a relay cannot
	// avoid the analysis by dropping it. Checking here makes the regions that replay this ledger enforce that too.
	if analysis == nil && eval.act.isCall() && eval.act.call.InputIsAttached {
		return attachment.MissingError("input")
	}

	if analysis == nil {
		return nil
	}
	if !eval.act.isCall() {
		return pci.Rejectf(pci.RejectInternalError, "the leader analyzed a proof that is not a tool call")
	}

	// The rules changed while the proof was queued, so labels, declarations or conditions may be missing.
	if analysis.Policy != m.policy.effective.ID {
		return module.Deny(pci.RejectRateLimited, ReasonAnalysisStale)
	}

	if isCurrent, err := accounting.AreTagsCurrent(m.exec(), analysis.Tags); !isCurrent {
		return cmp.Or(err, module.Deny(pci.RejectRateLimited, ReasonAnalysisStale))
	}

	size, err := analysis.Check()
	if err != nil {
		return pci.Rejectf(pci.RejectInternalError, "the leader's analysis is malformed: %v", err)
	}

	// The analysis counts twice, because the outcome repeats its effects.
	if len(eval.env.Canonical())+2*size > pci.EnvelopeBytesMax+analysisHeadroomBytes {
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

// Policy returns the active policy, or nil before genesis. Any goroutine may call it.
func (m *Machine) Policy() *constitution.Policy {
	if active := m.activeDoc.Load(); active != nil {
		return active.effective
	}
	return nil
}

// Policy returns the active policy, or nil before genesis.
func (v *View) Policy() *constitution.Policy {
	if v.doc == nil {
		return nil
	}
	return v.doc.effective
}
