package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/ntu"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/fsm/store"
)

// SessionState is a session with its NTU state and its budgets.
type SessionState struct {
	session.Session
	NTU     *ntu.State                      // nil before the first transition
	Failed  int64                           // number of transitions to failed
	Budgets map[session.Hash]outcome.Budget // by tip
}

func (r *sessionRecord) state() (*SessionState, error) {
	s := &SessionState{
		Session: r.Session,
		Failed:  r.Failed,
		Budgets: make(map[session.Hash]outcome.Budget, len(r.Budgets)),
	}

	for _, b := range r.Budgets {
		s.Budgets[b.Tip] = *r.budgetOf(b.Tip)
	}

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

// Conduct returns how an agent's proofs ended and what it may do now, or [ErrNotFound].
func (v *View) Conduct(id string) (*outcome.Conduct, error) {
	a, err := v.Agent(id)
	if err != nil {
		return nil, err
	}

	con := v.constitution()
	if con == nil {
		return nil, fmt.Errorf("constitution: %w", ErrNotFound)
	}

	c, err := loadConduct(v.enc, v.snap, id)
	if err != nil {
		return nil, err
	}

	q, err := quotaOf(v.enc, v.snap, a, c, &v.head)
	if err != nil {
		return nil, err
	}

	t := v.head.TimeMillis
	all := &outcome.Conduct{
		AgentStatus: *c.status(t, con), Accepted: c.Accepted, Refused: c.Refused, Failed: c.Failed,
		NTU: c.unit.State(), Observed: c.unit.Count(), DecidedAt: outcome.Time(c.SinceMillis),
	}
	until, _ := limited(q, c, t, con)
	all.Until = outcome.Time(until)
	all.Quotas = q.used.quotas(t, &con.Limits)
	all.Quotas.Shared = q.reason != reasonQuota
	return all, nil
}

// Limited is an agent whose breaker is not clear.
type Limited struct {
	Agent   Agent
	Breaker outcome.BreakerState
}

// Limited lists agents whose breakers are not clear, sorted by id, at most countMax.
func (v *View) Limited(countMax int) (all []Limited, err error) {
	lower, upper := stateRange(stateLimited)
	err = v.snap.Scan(lower, upper, func(key, value []byte) error {
		if len(all) >= countMax {
			return store.ErrEnough
		}

		var l Limited
		if err := v.enc.dec.Unmarshal(value, &l.Breaker); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}

		a, err := v.Agent(string(key[len(lower):]))
		l.Agent = *a
		all = append(all, l)
		return err
	})

	return all, err
}
