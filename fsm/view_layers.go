package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/outcome"
)

// SessionState is a session with its NTU state and its budget.
type SessionState struct {
	session.Session
	NTU    *ntu.State // nil before the first reported result
	Failed int64      // number of reported failures
	Budget outcome.Budget
}

func (r *sessionRecord) state(con *constitution.Constitution) (*SessionState, error) {
	s := &SessionState{Session: r.Session, Failed: r.Failed, Budget: r.budget(con)}
	if len(r.Unit) > 0 {
		u, err := r.unit()
		if err != nil {
			return nil, fmt.Errorf("read the unit of session %q: %w", r.Session.ID, err)
		}
		state := u.State()
		s.NTU = &state
	}

	return s, nil
}

// Conduct returns how an agent's proofs ended and what it may do now, or [ErrNotFound]. A reputation recovers without
// entries, so the caller passes its clock in Unix milliseconds. 0 stands for the time of the latest entry.
func (v *View) Conduct(id string, nowMillis int64) (*outcome.Conduct, error) {
	agent, err := v.Registry().Agent(id)
	if err != nil {
		return nil, err
	}

	con := v.constitution()
	if con == nil {
		return nil, fmt.Errorf("constitution: %w", ErrNotFound)
	}

	c, err := loadConduct(v.snap, id)
	if err != nil {
		return nil, err
	}

	q, err := quotaOf(v.snap, agent, c, &v.head)
	if err != nil {
		return nil, err
	}

	violations, err := loadReputation(v.snap, agent.Account())
	if err != nil {
		return nil, err
	}

	now := v.momentAt(nowMillis)
	status := agentStatus(agent, violations.At(now.Minute(), con.Breaker), now)
	all := &outcome.Conduct{AgentStatus: *status, Accepted: c.Accepted, Refused: c.Refused}

	all.Until = outcome.Time(q.used.spentUntil(v.head.TimeMillis, &con.Limits))
	all.Quotas = q.used.quotas(v.head.TimeMillis, &con.Limits)
	all.Quotas.Shared = q.reason != reasonQuota
	return all, nil
}

// momentAt returns the moment at a reading of the clock, but none before the latest entry.
func (v *View) momentAt(nowMillis int64) module.Time {
	return v.head.at(max(nowMillis, v.head.TimeMillis-v.head.AheadMillis))
}

// OpenBreakers returns a name for each open circuit breaker: an agent_id, or the name of the instances that share it.
// nowMillis is as in [View.Conduct].
func (v *View) OpenBreakers(nowMillis int64) (names []string, err error) {
	minute := v.momentAt(nowMillis).Minute()
	lower, upper := stateReputation.Range()
	err = v.snap.Scan(lower, upper, func(key, value []byte) error {
		var violations reputation.History
		if err := kv.Unmarshal(value, &violations); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}

		if violations.At(minute, v.constitution().Breaker).Open {
			names = append(names, registry.AccountName(string(key)))
		}
		return nil
	})
	return names, err
}
