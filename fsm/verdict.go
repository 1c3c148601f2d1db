package fsm

import (
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// setVerdict completes the outcome of an evaluated proof with the fields that all readers of the ledger display: a
// call's verdict (allowed, held, denied or recorded), the effects that the region found beyond the declared ones, and
// the earlier call that the proof ends.
func (m *Machine) setVerdict(eval *evaluation) {
	out := &eval.out
	if eval.endsCall() {
		out.Ends = eval.parentIndex
	}

	isTransition := eval.act.name == action.SessionTransition
	isToolCall := isTransition && (eval.act.isCall() || eval.act.call.IsDescribed())

	// Storing a memory counts as a call only if a rule matches it, even one in audit mode.
	isRuledMemory := eval.act.name == action.MemoryStore && (out.Ruling != nil || len(out.AuditRules) > 0)
	if !isToolCall && !isRuledMemory {
		return
	}

	out.Verdict = verdictOf(out.Code == pci.Success, out.Reason, eval.act.isCall() || isRuledMemory)

	// The FATE gate adds the effects of the calls that it scores, but it has not seen this one. Without this, a sender
	// could keep a payment out of a search by effect if it only recorded the call, or had an earlier check deny it.
	if isToolCall && out.Fate == nil {
		out.Added = eval.act.call.Evidence(m.policy.effective, eval.analysis).Added()
	}
}

// verdictOf returns the verdict of a tool call. reason is that of its denial. isEvaluated is false for a step that only
// records a call, without asking for permission to run it.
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

// endsCall reports whether the proof is an accepted step that follows a tool call, and so may report its result. An
// allowed call leaves its session computing, and a recorded one leaves it suspended. A branch does not end the call,
// because the session can still continue from it.
func (eval *evaluation) endsCall() bool {
	consumesTip := eval.out.Code == pci.Success && eval.act.name != action.SessionBranch
	followsCall := eval.parentState == session.Computing.String() || eval.parentState == session.Suspended.String()
	return consumesTip && followsCall
}
