package fsm

import (
	"fmt"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/ntu"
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
