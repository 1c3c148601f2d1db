package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// The archive only grows, so the constitution limits how much each agent may add to a ledger. A quota limits the
// number of entries and their bytes, including session records and texts beside them, for each minute and each day of
// log time. Agents that registered themselves share one quota, and so do the agents of one invitation. Otherwise a
// client could get more by making more keys.

const minutesPerDay = 24 * 60

// usage counts what was added to the ledger in one minute of log time and in the day around it.
type usage struct {
	_            struct{} `cbor:",toarray"`
	Minute       int64
	MinuteProofs int64
	MinuteBytes  int64
	DayProofs    int64
	DayBytes     int64
}

// at returns the usage at a log time. Counts of a past minute or day are zero.
func (u usage) at(logTime int64) usage {
	minute := logTime / module.MinuteMillis
	if minute == u.Minute {
		return u
	}
	now := usage{Minute: minute}
	if minute/minutesPerDay == u.Minute/minutesPerDay {
		now.DayProofs = u.DayProofs
		now.DayBytes = u.DayBytes
	}
	return now
}

func (u *usage) add(logTime, size int64) {
	*u = u.at(logTime)
	u.MinuteProofs++
	u.DayProofs++
	u.MinuteBytes += size
	u.DayBytes += size
}

// spentUntil returns the log time at which an exhausted quota is renewed, or 0 if none is exhausted.
func (u usage) spentUntil(logTime int64, l *constitution.Limits) int64 {
	u = u.at(logTime)
	switch {
	case u.DayProofs >= l.ProofsPerDay, u.DayBytes >= l.BytesPerDay:
		return (u.Minute/minutesPerDay + 1) * module.DayMillis
	case u.MinuteProofs >= l.ProofsPerMinute, u.MinuteBytes >= l.BytesPerMinute:
		return (u.Minute + 1) * module.MinuteMillis
	default:
		return 0
	}
}

// countUsage counts the newest entry against its sender's quota.
func (m *Machine) countUsage(eval *evaluation) error {
	size := int64(len(m.written))
	if eval.change != nil {
		size += int64(len(eval.change.record))
	}
	for _, d := range attachment.DigestsIn(eval.env.Payload.Data) {
		size += eval.storedBytes(d)
	}

	if eval.sender.Agent.SelfRegistered {
		m.head.SelfRegistered.add(eval.at.Log, size)
	}
	if eval.onRecord() {
		eval.conduct.Used.add(eval.at.Log, size)
	}
	if eval.sender.child != nil {
		return m.chargeChild(eval, size)
	}
	if agent := &eval.sender.Agent; sharesInvitation(agent) {
		eval.quota.used.add(eval.at.Log, size)
		return kv.Save(m.txn, usageKey(agent.Admitted), &eval.quota.used)
	}
	return nil
}

// storedBytes returns the most that a voter stores for a text of the proof. The state machine never sees the text.
func (eval *evaluation) storedBytes(text attachment.Digest) int64 {
	header := int64(attachment.RecordBytes + len(eval.out.Session) + len(eval.env.Sender.AgentID))
	if eval.act.name == action.MemoryStore && eval.out.Code == pci.Success {
		return header + memory.StoredBytes(text)
	}
	return header + text.BytesMax()
}

// quota is the usage that counts for an agent, with the reason of the denial when it is exhausted.
type quota struct {
	used   usage
	reason string
}

// sharesInvitation reports whether an agent shares the quota of its invitation. An approver does not: an operator has
// accepted it, and a person must be able to act when the agents have used up theirs.
func sharesInvitation(a *registry.Agent) bool { return a.Admitted != nil && !a.Approver }

func usageKey(a *registry.Admitted) []byte { return stateGrantUsage.Key(string(a.Invitation[:])) }

// quotaOf returns the quota that counts for an agent.
func quotaOf(state store.Getter, a *registry.Agent, c *conduct, h *head) (quota, error) {
	switch {
	case a.SelfRegistered:
		return quota{h.SelfRegistered, ReasonSharedQuota}, nil
	case sharesInvitation(a):
		var used usage
		_, err := kv.Load(state, usageKey(a.Admitted), &used)
		return quota{used, reasonInvitationQuota}, err
	default:
		return quota{c.Used, reasonQuota}, nil
	}
}

// checkQuota denies the proof of an agent whose quota is exhausted.
func (m *Machine) checkQuota(eval *evaluation) (err error) {
	if !eval.sender.IsAgent() {
		return nil
	}
	if eval.quota, err = quotaOf(m.txn, &eval.sender.Agent, eval.conduct, &m.head); err != nil {
		return err
	}

	until := eval.quota.used.spentUntil(eval.at.Log, &m.constitution.Limits)
	reason := eval.quota.reason
	child := eval.sender.child
	if until == 0 && child != nil && child.ledger.UntilMillis > eval.at.Log {
		until = child.ledger.UntilMillis
		reason = ReasonChildQuota
	}
	if until == 0 {
		return nil
	}

	// Nodes hold back a limited sender by its key, but an unlisted sender can take a new key each time.
	if child != nil && child.unlisted {
		return module.Deny(pci.RejectRoleViolation, ReasonChildKey)
	}

	eval.limited = agentStatus(&eval.sender.Agent, eval.standing, eval.at)
	eval.limited.Until = outcome.Time(eval.at.ClockAt(until)) // clients do not know log time
	return module.Deny(pci.RejectRateLimited, reason)
}

func (u usage) quotas(logTime int64, l *constitution.Limits) outcome.Quotas {
	u = u.at(logTime)
	return outcome.Quotas{
		Minute: outcome.Quota{
			Proofs:    u.MinuteProofs,
			ProofsMax: l.ProofsPerMinute,
			Bytes:     u.MinuteBytes,
			BytesMax:  l.BytesPerMinute,
		},
		Day: outcome.Quota{
			Proofs:    u.DayProofs,
			ProofsMax: l.ProofsPerDay,
			Bytes:     u.DayBytes,
			BytesMax:  l.BytesPerDay,
		},
	}
}

func isQuotaReason(reason string) bool {
	return reason == reasonQuota || reason == ReasonSharedQuota || reason == reasonInvitationQuota
}

// explainQuota says which quota is exhausted and when it is renewed.
func explainQuota(s *outcome.AgentStatus, agent, reason string) string {
	if reason == ReasonSharedQuota {
		return fmt.Sprintf("Agent %.80q registered itself, and all agents that did so share one quota, "+
			"which is used up. Try again from %s on, or ask an operator to register an agent with a quota of its own: "+
			"`bizra agent register`.", agent, s.Until)
	}
	if reason == reasonInvitationQuota {
		return fmt.Sprintf("Agent %.80q shares one quota with all agents of its invitation, and it is used up. "+
			"Try again from %s on; an operator can raise the quotas under limits in the constitution.", agent, s.Until)
	}
	return fmt.Sprintf("Agent %.80q has used up its quota for the ledger. Try again from %s on. `bizra agent show` "+
		"shows its usage; an operator can raise the quotas under limits in the constitution.", agent, s.Until)
}
