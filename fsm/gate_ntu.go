package fsm

import (
	"fmt"

	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/action"
)

// decodeNTU returns the session's NTU, a running summary of its steps' successes and failures. It returns a new one if
// the session has reported no result yet.
func (r *sessionRecord) decodeNTU() (ntu.Unit, error) {
	if len(r.Unit) == 0 {
		return ntu.New(ntu.Config{})
	}
	var u ntu.Unit
	err := u.UnmarshalBinary(r.Unit)
	return u, err
}

// observation returns the result that a transition reports, from 0 (failed) to 1 (done), as input for the session's
// running summary of results (its NTU). An explicit data.observation takes precedence. reported is false if the action
// reports no result.
func (a *parsedAction) observation() (value float64, reported bool) {
	switch {
	case a.name != action.SessionTransition:
		return 0, false
	case a.call.Observed:
		return a.call.Observation, true
	case a.step.Previous == session.ResultDone, a.step.To == session.Validated:
		return 1, true
	default:
		return 0, a.reportsFailure()
	}
}

func (a *parsedAction) reportsFailure() bool {
	return a.step.Previous == session.ResultFailed || a.step.To == session.Failed
}

// updateSessionNTU feeds the result that an accepted step reports into the session's NTU, a running summary of its
// successes and failures, and adds the new values to the outcome. The NTU is informational, and never denies a step.
func (m *Machine) updateSessionNTU(eval *evaluation, rec *sessionRecord) error {
	value, reported := eval.act.observation()
	if !reported {
		return nil
	}
	defer m.leaveLayer(m.enterLayer(LayerNTU))

	unit, err := rec.decodeNTU()
	if err != nil {
		return fmt.Errorf("read NTU state of session %q: %w", rec.Session.ID, err)
	}

	state, err := unit.Observe(value)
	if err != nil {
		return fmt.Errorf("observe a step of session %q: %w", rec.Session.ID, err)
	}
	eval.out.NTU = &state

	if eval.act.reportsFailure() {
		rec.Failed++
	}
	if rec.Unit, err = unit.AppendBinary(rec.Unit[:0]); err != nil {
		return fmt.Errorf("save NTU state of session %q: %w", rec.Session.ID, err)
	}
	return nil
}
