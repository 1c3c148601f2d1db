package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fate"
	"github.com/bizra/bizra/pci"
)

// scored returns the operation that FATE scores. The envelope always has an id, a timestamp and a head. They count as
// its execution id, timestamp and trace.
func (w *work) scored(snr float64) fate.Operation {
	o := w.operation
	o.SNR = snr
	o.HasSNR = true
	o.HasExecutionID = true
	o.HasTimestamp = true
	o.HasTrace = true
	o.Undeclared = effect.Undeclared(o.Type, w.effects)
	return o
}

// FatePolicy returns the policy of the gate FATE under a constitution: how the composite is computed, and its minimum.
func FatePolicy(con *constitution.Constitution) (fate.Policy, error) {
	c := fate.Config{Rule: fate.Product, Threshold: con.Thresholds.FateMin}
	if con.Composite.Rule == constitution.Geometric {
		w := con.Composite.Weights
		c.Rule = fate.Geometric
		c.Weights[fate.Fidelity] = w.Fidelity
		c.Weights[fate.Accountability] = w.Accountability
		c.Weights[fate.Transparency] = w.Transparency
		c.Weights[fate.Ethics] = w.Ethics
	}

	p, err := fate.New(c)
	if err != nil {
		return p, fmt.Errorf("constitution: %w", err)
	}
	return p, nil
}

// judgeFate is the gate FATE. It applies the constitution's rules first and the scores second. It judges only
// transitions, because other actions declare no operation.
func (m *Machine) judgeFate(eval *evaluation) error {
	defer m.leave(m.enter(LayerFATE))

	if err := m.judgeRules(eval); err != nil {
		m.scoreHeld(eval, err)
		return err
	}

	operation := eval.act.work.scored(eval.env.Metadata.SNRScore)
	v := m.fate.Judge(&operation)
	eval.out.Fate = &v
	if !v.Passed {
		return refuse(pci.RejectFateViolation, reasonFate)
	}
	return nil
}

// scoreHeld scores a step with noise that waits for a person, with the measured SNR as its ethics. These scores only
// explain. If they decided, no person could approve the step, and a stranger's text could trip the agent's breaker.
func (m *Machine) scoreHeld(eval *evaluation, denial error) {
	w := &eval.act.work
	reject, denied := errors.AsType[*pci.Reject](denial)
	if !denied || reject.Detail != reasonApprovalNeeded || w.targets.Noise == 0 {
		return
	}

	operation := w.scored(w.targets.SNR())
	scores := m.fate.Judge(&operation)
	scores.Gaps = nil // they would advise a higher claim, which does not help
	eval.out.Fate = &scores
}
