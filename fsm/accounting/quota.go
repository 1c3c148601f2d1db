package accounting

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/protocol/outcome"
)

// The archive only grows, so the constitution limits how much each agent may add to a ledger. A quota limits the number
// of entries and their bytes, including session records and attachments, for each minute and each day of log time.
// Agents that registered themselves share one quota, and so do the agents of one invitation. Otherwise a client could
// get more by generating more keys.

// Reasons for a denial by a quota. Such a denial creates no entry.
const (
	reasonQuota           = "quota"
	ReasonSharedQuota     = "shared-quota" // of all agents that registered themselves
	reasonInvitationQuota = "invitation-quota"
)

const minutesPerDay = 24 * 60

// Usage counts what was added to the ledger in one minute of log time and in the day that contains it.
type Usage struct {
	_            struct{} `cbor:",toarray"`
	Minute       int64
	MinuteProofs int64
	MinuteBytes  int64
	DayProofs    int64
	DayBytes     int64
}

// at returns the usage as of logTime, in Unix milliseconds. Counts of a past minute or day are zero.
func (u Usage) at(logTime int64) Usage {
	minute := logTime / module.MinuteMillis
	if minute == u.Minute {
		return u
	}
	now := Usage{Minute: minute}
	if minute/minutesPerDay == u.Minute/minutesPerDay {
		now.DayProofs = u.DayProofs
		now.DayBytes = u.DayBytes
	}
	return now
}

// add counts one entry of size bytes at logTime.
func (u *Usage) add(logTime, size int64) {
	*u = u.at(logTime)
	u.MinuteProofs++
	u.DayProofs++
	u.MinuteBytes += size
	u.DayBytes += size
}

// exhaustedUntil returns when an exhausted quota resets, or 0 if neither the day's nor the minute's is exhausted. Times
// are log time, the ledger's monotonic clock, in Unix milliseconds.
func (u Usage) exhaustedUntil(logTime int64, limits *constitution.Limits) int64 {
	u = u.at(logTime)
	switch {
	case u.DayProofs >= limits.ProofsPerDay, u.DayBytes >= limits.BytesPerDay:
		return (u.Minute/minutesPerDay + 1) * module.DayMillis
	case u.MinuteProofs >= limits.ProofsPerMinute, u.MinuteBytes >= limits.BytesPerMinute:
		return (u.Minute + 1) * module.MinuteMillis
	default:
		return 0
	}
}

// toQuotas returns the usage at logTime together with its limits, for clients.
func (u Usage) toQuotas(logTime int64, limits *constitution.Limits) outcome.Quotas {
	u = u.at(logTime)
	return outcome.Quotas{
		Minute: outcome.Quota{
			Proofs:    u.MinuteProofs,
			ProofsMax: limits.ProofsPerMinute,
			Bytes:     u.MinuteBytes,
			BytesMax:  limits.BytesPerMinute,
		},
		Day: outcome.Quota{
			Proofs:    u.DayProofs,
			ProofsMax: limits.ProofsPerDay,
			Bytes:     u.DayBytes,
			BytesMax:  limits.BytesPerDay,
		},
	}
}

// quota is the usage that applies to an agent, with the denial reason to use if it is exhausted.
type quota struct {
	used   Usage
	reason string
}

// sharesInvitationQuota reports whether an agent shares the quota of its invitation. An approver does not: an operator
// has accepted it, and a person must be able to act when the agents have used up theirs.
func sharesInvitationQuota(a *registry.Agent) bool { return a.Admitted != nil && !a.Approver }

func invitationUsageKey(a *registry.Admitted) []byte {
	return stateGrantUsage.Key(string(a.Invitation[:]))
}

// loadQuota returns the quota that applies to an agent: the one shared by all self-registered agents, the one shared by
// all agents that joined with its invitation, or its own.
func loadQuota(state store.Getter, agent *registry.Agent, own *conduct, selfRegistered *Usage) (quota, error) {
	switch {
	// Self-registered agents share a quota, and so do those of one invitation. Otherwise a client could get more by
	// generating more keys.
	case agent.SelfRegistered:
		return quota{*selfRegistered, ReasonSharedQuota}, nil
	case sharesInvitationQuota(agent):
		var used Usage
		_, err := kv.Load(state, invitationUsageKey(agent.Admitted), &used)
		return quota{used, reasonInvitationQuota}, err
	default:
		return quota{own.Used, reasonQuota}, nil
	}
}

// ExhaustedUntil returns when the agent's quota resets, in log time (the ledger's monotonic clock), and the reason with
// which to deny its proofs until then. untilMillis is 0 if the quota is not exhausted.
func (s *AgentState) ExhaustedUntil(ex *module.Exec) (untilMillis int64, reason string) {
	return s.quota.used.exhaustedUntil(ex.Now.LogMillis, &ex.Doc.Constitution.Limits), s.quota.reason
}

// Charge counts an agent's ledger entry against its own usage, and against the quota that it shares with all
// self-registered agents or with those of its invitation, if any. registered is false if the agent's self-registration
// was denied. Only the shared quota is charged then.
func (a *Accounts) Charge(ex *module.Exec, state *AgentState, sizeBytes int64, registered bool) error {
	agent := state.agent
	if agent.SelfRegistered {
		a.selfRegisteredUsage.add(ex.Now.LogMillis, sizeBytes)
	}
	if registered {
		state.conduct.Used.add(ex.Now.LogMillis, sizeBytes)
		a.markDirty(state.conduct)
	}
	if !sharesInvitationQuota(agent) {
		return nil
	}

	// The entry of a denied proof counts too, so write to the parent transaction, which a denial does not roll back.
	state.quota.used.add(ex.Now.LogMillis, sizeBytes)
	return kv.Save(ex.ParentTx, invitationUsageKey(agent.Admitted), &state.quota.used)
}

// IsQuotaReason reports whether a reason is that of [AgentState.ExhaustedUntil].
func IsQuotaReason(reason string) bool {
	return reason == reasonQuota || reason == ReasonSharedQuota || reason == reasonInvitationQuota
}

// ExplainQuota says which quota is exhausted and when it resets.
func ExplainQuota(s *outcome.AgentStatus, agent, reason string) string {
	if reason == ReasonSharedQuota {
		return fmt.Sprintf("Agent %.80q is self-registered, and the quota shared by all self-registered agents is "+
			"exhausted. Try again at %s, or ask an operator to register an agent with its own quota using `bizra "+
			"access register`.", agent, s.Until)
	}
	if reason == reasonInvitationQuota {
		return fmt.Sprintf("Agent %.80q shares a quota with all agents from the same invitation or login, and that "+
			"quota is exhausted. Try again at %s, or ask an operator to raise the quotas under limits in the "+
			"constitution.", agent, s.Until)
	}
	return fmt.Sprintf("Agent %.80q has exhausted its ledger quota. Try again at %s. Run `bizra agent show AGENT` to "+
		"see its usage. An operator can raise the quotas under limits in the constitution.", agent, s.Until)
}
