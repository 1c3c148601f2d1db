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

// isTrackedAgent reports whether the state tracks the sender's proof counts and reputation. It does not for operators
// and grants, or for a self-registering agent whose first proof was denied.
func (eval *evaluation) isTrackedAgent() bool {
	return eval.sender.IsAgent() && (!eval.sender.SelfRegistering || eval.out.Code == pci.Success)
}

// checkQuota is the quota gate. It denies the proof of an agent that has exhausted its quota, or of a child's region
// that has exhausted its share. It records in eval.quotaStatus when the sender may retry.
func (m *Machine) checkQuota(eval *evaluation) error {
	if !eval.sender.IsAgent() {
		return nil
	}

	until, reason := eval.agentState.ExhaustedUntil(m.exec())
	child := eval.sender.child
	if until == 0 && child != nil && child.UntilMillis() > eval.now.Log {
		until = child.UntilMillis()
		reason = children.ReasonQuota
	}
	if until == 0 {
		return nil
	}

	// Nodes throttle a rate-limited sender by its key, but an unlisted sender can use a new key each time.
	if child != nil && child.Unlisted {
		return module.Deny(pci.RejectRoleViolation, children.ReasonKey)
	}

	eval.quotaStatus = eval.agentState.Status(eval.now)
	eval.quotaStatus.Until = outcome.Time(eval.now.ClockAt(until)) // clients do not know log time
	return module.Deny(pci.RejectRateLimited, reason)
}

// chargeQuota charges the entry that was just appended to the sending agent's quota. The size includes the session's
// record and the proof's attachments.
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

// attachmentCost returns an upper bound on the bytes that a voter stores for one attachment of the proof. The state
// machine sees only the digest, so it cannot charge the actual size.
func (eval *evaluation) attachmentCost(digest attachment.Digest) int64 {
	header := int64(attachment.RecordBytes + len(eval.out.Session) + len(eval.env.Sender.AgentID))
	if eval.act.name == action.MemoryStore && eval.out.Code == pci.Success {
		return header + memory.StoredBytes(digest)
	}
	return header + digest.BytesMax()
}

// isViolation reports whether the proof lowers its agent's reputation: it made a false claim, or broke a deny rule.
func (eval *evaluation) isViolation() bool {
	// An agent with instances serves many users. If denials counted, one of them could open the circuit breaker for
	// all.
	countsDenials := !eval.sender.Agent.IsInstance()
	return eval.isTrackedAgent() && (eval.madeFalseClaim || (countsDenials && eval.breaksRule()))
}

// breaksRule reports whether a deny rule forbids the call, either in the region or, as reported in the proof, on the
// agent's own machine.
func (eval *evaluation) breaksRule() bool {
	// If another gate denies the report, for example for an old policy hash, the machine signs it again. It must count
	// only once.
	isFinal := eval.out.Code == pci.Success || eval.out.Code == pci.RejectFateViolation
	return eval.forbidden || (eval.act.call.DeniedLocally && isFinal)
}

// needsPenalty reports whether a denial must get an entry even above the limit of denials per minute. Otherwise an
// agent could use up that limit with harmless mistakes, and then attack without losing reputation.
func (eval *evaluation) needsPenalty() bool {
	return eval.isViolation() && eval.agentState.CanLoseReputation(eval.now)
}

// recordConduct counts the proof as accepted or denied for its agent, lowers the agent's reputation for a violation,
// and adds the agent's new status to the outcome.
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

// recordSerial records the serial number that the agent's machine gave to a call, so that missing records show up as
// gaps. A denied step counts too, because its entry records the denied call.
func (m *Machine) recordSerial(eval *evaluation) error {
	serial := eval.act.call.Serial
	if serial.Number == 0 || !eval.isTrackedAgent() {
		return nil
	}

	// Only the envelope was denied. The call's record counts as missing until its machine signs it again.
	if eval.out.Code == pci.RejectPolicyMismatch {
		return nil
	}
	return accounting.CountSerial(m.exec(), eval.sender.Agent.ID, serial)
}

// resetBreaker is the handler of agent.reset. It restores an agent's reputation, which closes its circuit breaker.
func (m *Machine) resetBreaker(eval *evaluation) error {
	agent, err := m.registry.KnownAgent(m.exec(), eval.act.resetAgentID)
	if err != nil {
		return err
	}

	m.accounts.Reset(m.exec(), &agent)
	return nil
}
