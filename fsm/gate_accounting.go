package fsm

import (
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// This file decides what counts against an agent. Package accounting keeps the counts.

// isTrackedAgent reports whether the state has a record of the sender's conduct. It has none of operators and grants,
// nor of an unknown agent whose first proof was denied.
func (eval *evaluation) isTrackedAgent() bool {
	return eval.sender.IsAgent() && (!eval.sender.SelfRegistering || eval.out.Code == pci.Success)
}

// checkQuota denies the proof of an agent whose quota is exhausted.
func (m *Machine) checkQuota(eval *evaluation) error {
	if !eval.sender.IsAgent() {
		return nil
	}

	until, reason := eval.agentState.Exhausted(m.exec())
	child := eval.sender.child
	if until == 0 && child != nil && child.UntilMillis() > eval.now.Log {
		until = child.UntilMillis()
		reason = children.ReasonQuota
	}
	if until == 0 {
		return nil
	}

	// Nodes hold back a limited sender by its key, but an unlisted sender can take a new key each time.
	if child != nil && child.Unlisted {
		return module.Deny(pci.RejectRoleViolation, children.ReasonKey)
	}

	eval.quotaStatus = eval.agentState.Status(eval.now)
	eval.quotaStatus.Until = outcome.Time(eval.now.ClockAt(until)) // clients do not know log time
	return module.Deny(pci.RejectRateLimited, reason)
}

// chargeQuota counts the newest entry against its sender's quota.
func (m *Machine) chargeQuota(eval *evaluation) error {
	if !eval.sender.IsAgent() {
		return nil
	}

	size := int64(len(m.lastEntryBytes))
	if eval.change != nil {
		size += int64(len(eval.change.record))
	}
	for _, d := range attachment.DigestsIn(eval.env.Payload.Data) {
		size += eval.attachmentCost(d)
	}

	if err := m.accounts.Charge(m.exec(), &eval.agentState, size, eval.isTrackedAgent()); err != nil {
		return err
	}
	if eval.sender.child != nil {
		return eval.sender.child.Charge(m.exec(), eval.act.name, size)
	}
	return nil
}

// attachmentCost returns the most that a voter stores for a text of the proof. The state machine never sees the text.
func (eval *evaluation) attachmentCost(digest attachment.Digest) int64 {
	header := int64(attachment.RecordBytes + len(eval.out.Session) + len(eval.env.Sender.AgentID))
	if eval.act.name == action.MemoryStore && eval.out.Code == pci.Success {
		return header + memory.StoredBytes(digest)
	}
	return header + digest.BytesMax()
}

// isViolation reports whether a proof costs reputation.
func (eval *evaluation) isViolation() bool {
	// An agent with instances serves many users. If denials counted, one of them could open the breaker for all.
	countsDenials := !eval.sender.Agent.IsInstance()
	return eval.isTrackedAgent() && (eval.madeFalseClaim || (countsDenials && eval.breaksRule()))
}

// breaksRule reports whether a rule denies a call outright. A denial that the agent's own machine reports counts too.
func (eval *evaluation) breaksRule() bool {
	// A report that another gate denies, for example for an old policy hash, is signed again. It must count only once.
	isFinal := eval.out.Code == pci.Success || eval.out.Code == pci.RejectFateViolation
	return eval.forbidden || (eval.act.call.DeniedLocally && isFinal)
}

// needsPenalty reports whether a denial must get an entry even beyond the limit of denials. Otherwise an agent could
// use up that limit with harmless mistakes, and then attack at no cost.
func (eval *evaluation) needsPenalty() bool {
	return eval.isViolation() && eval.agentState.CanLoseReputation(eval.now)
}

// recordConduct counts the proof, records a violation, and adds the agent's new status to the outcome.
func (m *Machine) recordConduct(eval *evaluation) error {
	if !eval.isTrackedAgent() {
		return nil
	}
	defer m.leaveLayer(m.enterLayer(LayerConduct))

	m.accounts.CountProof(&eval.agentState, eval.out.Code == pci.Success)

	var err error
	if eval.isViolation() {
		err = eval.agentState.Penalize(m.exec())
	} else if eval.breaksRule() {
		err = eval.agentState.NoteRuleDenial(m.exec())
	}

	eval.out.Agent = eval.agentState.Status(eval.now)
	return err
}

// recordSerial notes the number of a call that gets an entry. A denied step counts too: it records a denied call.
func (m *Machine) recordSerial(eval *evaluation) error {
	serial := eval.act.call.Serial
	if serial.Number == 0 || !eval.isTrackedAgent() {
		return nil
	}

	// Only the envelope was denied. The call is still missing, until its machine has signed it again.
	if eval.out.Code == pci.RejectPolicyMismatch {
		return nil
	}
	return accounting.CountSerial(m.exec(), eval.sender.Agent.ID, serial)
}

func (m *Machine) resetBreaker(eval *evaluation) error {
	agent, err := m.registry.KnownAgent(m.exec(), eval.act.resetAgentID)
	if err != nil {
		return err
	}

	m.accounts.Reset(m.exec(), &agent)
	return nil
}
