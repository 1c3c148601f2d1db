package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/ntu"
)

func (r *sessionRecord) unit() (ntu.Unit, error) {
	if len(r.Unit) == 0 {
		return ntu.New(ntu.Config{})
	}
	var u ntu.Unit
	err := u.UnmarshalBinary(r.Unit)
	return u, err
}

// observation returns the value that the session's unit observes: data.observation, or else the snr_score.
func (eval *evaluation) observation() float64 {
	if eval.act.work.observed {
		return eval.act.work.observation
	}
	return eval.env.Metadata.SNRScore
}

// observe adds the transition's observation to the session's unit, which it returns.
func (m *Machine) observe(eval *evaluation, rec *sessionRecord) (ntu.Unit, error) {
	defer m.leave(m.enter(LayerNTU))

	u, err := rec.unit()
	if err != nil {
		return u, fmt.Errorf("read the unit of session %q: %w", rec.Session.ID, err)
	}

	state, err := u.Observe(eval.observation())
	if err != nil {
		return u, fmt.Errorf("observe a step of session %q: %w", rec.Session.ID, err)
	}

	eval.ntu = &state
	return u, nil
}
