package fsm

import (
	"cmp"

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

// isTrackedAgent reports whether the state tracks the sender's proof counts and reputation. It does only for registered
// agents: not for operators or invitations, and not for an agent that tried to register itself with a proof that was
// denied.
func (eval *evaluation) isTrackedAgent() bool {
	return eval.sender.IsAgent() && (!eval.sender.SelfRegistering || eval.out.Code == pci.Success)
}

// checkQuota denies the proof of an agent that has exhausted its quota of ledger writes. A region of a child federation
// submits as an agent too, and is also limited by its share of this ledger. It records in eval.quotaStatus when the
// sender may retry.
func (m *Machine) checkQuota(eval *evaluation) error {
	if !eval.sender.IsAgent() {
		return nil
	}

	until, reason := eval.agentState.ExhaustedUntil(m.exec())
	child := eval.sender.child
	if until == 0 && child != nil && child.ThrottledUntil() > eval.now.LogMillis {
		until = child.ThrottledUntil()
		reason = children.ReasonQuota
	}
	if until == 0 {
		return nil
	}

	// The key is not listed in the child's federation document, so anyone may have signed. Nodes throttle a
	// rate-limited sender by its key, which would not stop one that uses a new key each time.
	if child != nil && child.Unlisted {
		return module.Deny(pci.RejectRoleViolation, children.ReasonKey)
	}

	// until is in log time, the ledger's monotonic time, which clients do not know. Convert it to clock time.
	eval.quotaStatus = eval.agentState.Status(eval.now)
	eval.quotaStatus.Until = outcome.Time(eval.now.ClockAt(until))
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

	// A region of a child federation also has a limited share of this ledger.
	if eval.sender.child != nil {
		return eval.sender.child.Charge(m.exec(), eval.act.name, size)
	}
	return nil
}

// attachmentCost returns an upper bound on the bytes that a voter stores for one attachment of the proof, a text that
// is kept outside the ledger. The state machine sees only the digest, so it cannot charge the actual size.
func (eval *evaluation) attachmentCost(digest attachment.Digest) int64 {
	header := int64(attachment.RecordBytes + len(eval.out.Session) + len(eval.env.Sender.AgentID))
	if eval.act.name == action.MemoryStore && eval.out.Code == pci.Success {
		return header + memory.StoredBytes(digest)
	}
	return header + digest.BytesMax()
}

// isViolation reports whether the proof lowers its agent's reputation: it made a false claim, or broke a deny rule.
func (eval *evaluation) isViolation() bool {
	// An agent that runs as several instances serves many users. If denials counted, one user could ruin its
	// reputation, which opens its circuit breaker for all.
	countsDenials := !eval.sender.Agent.IsInstance()
	return eval.isTrackedAgent() && (eval.madeFalseClaim || (countsDenials && eval.breaksRule()))
}

// breaksRule reports whether a deny rule forbids the call, either in the region or, as reported in the proof, on the
// agent's own machine.
func (eval *evaluation) breaksRule() bool {
	// If the report of a local denial is itself denied for another reason, such as an old policy hash, the agent's
	// machine signs and submits it again. Count only the last attempt.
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
		// The agent runs as several instances, so the denial costs no reputation. It is recorded only for monitoring.
		err = eval.agentState.NoteRuleDenial(m.exec())
	}

	eval.out.Agent = eval.agentState.Status(eval.now)

	// A server that requires proof trusts this name, so leave out one that the agent has chosen itself.
	if agent := &eval.sender.Agent; eval.out.Verdict != "" && !agent.SelfRegistered {
		eval.out.Agent.Name = cmp.Or(agent.Name, agent.ID)
	}
	return err
}

// recordSerial records the serial number that the agent's machine gave to a call, so that missing records show up as
// gaps. A denied step counts too, because its entry records the denied call.
func (m *Machine) recordSerial(eval *evaluation) error {
	serial := eval.act.call.Serial
	if serial.Number == 0 || !eval.isTrackedAgent() {
		return nil
	}

	// The proof was signed for an outdated policy, and the agent's machine will sign it again. Until then, the call
	// counts as missing.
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
