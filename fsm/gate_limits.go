package fsm

import (
	"errors"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// A rule with a limit applies only above it. The region counts, so that the replicas of an agent cannot overspend
// together. Every accepted step counts, also if a person approved it, and also if its call then fails.

// tally is what an account has used of a rule's limit in one period. A new limit of that rule continues it.
type tally struct {
	_           struct{} `cbor:",toarray"`
	Sum         string
	Per         effect.Period
	StartMillis int64 // log time
	Used        int64 // in millionths
}

// limitCounter provides the [toolcall.CountFunc] of the state machine. Check err after using it.
type limitCounter struct {
	machine *Machine
	eval    *evaluation
	err     error
}

func (c *limitCounter) count(rule *effect.Rule) *outcome.Excess {
	excess, err := c.machine.countToward(rule, c.eval)
	c.err = errors.Join(c.err, err)
	return excess
}

// countToward adds the work to the sender's tally of a rule, and returns nil if it fits. A denial discards scratch,
// so a step that does not run counts nothing.
func (m *Machine) countToward(rule *effect.Rule, eval *evaluation) (*outcome.Excess, error) {
	limit := &rule.Above
	key := stateCounted.Key(eval.sender.Agent.Account() + "\x00" + rule.Name)
	var counted tally
	if _, err := kv.Load(m.scratch, key, &counted); err != nil {
		return nil, err
	}

	start := eval.at.Log - eval.at.Log%limit.Per.Millis()
	if counted.StartMillis != start || counted.Per != limit.Per || counted.Sum != limit.Sum {
		counted = tally{Sum: limit.Sum, Per: limit.Per, StartMillis: start}
	}

	excess := eval.act.call.Excess(limit, counted.Used)
	if excess != nil {
		excess.Resets = outcome.Time(eval.at.ClockAt(start + limit.Per.Millis()))
	}

	// Approved calls can pass the limit without end, but the sum must not overflow.
	asked, _ := eval.act.call.AmountFor(limit)
	counted.Used = min(counted.Used+asked, 2*effect.AmountMax)
	return excess, kv.Save(m.scratch, key, &counted)
}
