package fsm

import (
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// setVerdict completes the outcome of an evaluated proof with the fields that all readers display: the call's verdict
// and added effects, and the earlier call that the proof ends.
func (m *Machine) setVerdict(eval *evaluation) {
	out := &eval.out
	if eval.endsRunningCall() {
		out.Ends = eval.parentIndex
	}

	isTransition := eval.act.name == action.SessionTransition
	isToolCall := isTransition && (eval.act.isCall() || eval.act.call.IsDescribed())

	// A memory is a call only if a rule matches it.
	isRuledMemory := eval.act.name == action.MemoryStore && (out.Ruling != nil || len(out.Trials) > 0)
	if !isToolCall && !isRuledMemory {
		return
	}

	out.Verdict = verdictOf(out.Code == pci.Success, out.Reason, eval.act.isCall() || isRuledMemory)

	// FATE adds the effects of the calls that it scores. Without this, a sender could keep a payment out of a search
	// by effect if it only recorded the call, or had an earlier gate deny it.
	if isToolCall && out.Fate == nil {
		out.Added = eval.act.call.Evidence(m.policy.effective, eval.analysis).Added()
	}
}

// verdictOf returns the verdict of a call. isEvaluated is false for a step that only records one.
func verdictOf(isAccepted bool, reason string, isEvaluated bool) outcome.Verdict {
	switch {
	case isAccepted && isEvaluated:
		return outcome.Allowed
	case isAccepted:
		return outcome.Recorded
	case reason == outcome.ReasonApprovalNeeded:
		return outcome.Held
	default:
		return outcome.Denied
	}
}

// endsRunningCall reports whether the proof is an accepted step that has consumed a tip in the state computing. A
// branch leaves its tip in place.
func (eval *evaluation) endsRunningCall() bool {
	consumesTip := eval.out.Code == pci.Success && eval.act.name != action.SessionBranch
	return consumesTip && eval.parentState == session.Computing.String()
}
