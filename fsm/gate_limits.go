package fsm

import (
	"errors"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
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

// amountsMax allows another argument for each limit of both layers.
const amountsMax = 2 * constitution.LimitsMax

func readAmounts(data *pci.Object) (amounts []outcome.Amount) {
	if !data.Has("amounts") {
		return nil
	}

	value, _ := data.Any("amounts")
	fields := value.Fields()
	if value.Kind() != pci.ObjectKind || len(fields) > amountsMax {
		data.Failf("data.amounts must be an object of at most %d members", amountsMax)
		return nil
	}

	for _, field := range fields {
		millionths, isWhole := field.Value.Int64()
		if !isWhole || len(field.Name) > effect.ArgumentBytesMax {
			data.Failf("data.amounts must have a whole number of millionths for each name of at most %d bytes",
				effect.ArgumentBytesMax)
		}
		amounts = append(amounts, outcome.Amount{Argument: field.Name, Millionths: millionths})
	}
	return amounts
}

// amountFor returns what the work counts toward a limit. valid is false if that is missing, negative or too large.
func (w *work) amountFor(limit *effect.Limit) (millionths int64, valid bool) {
	if limit.Sum == "" {
		return effect.AmountUnit, true
	}
	for _, given := range w.amounts {
		if given.Argument == limit.Sum && given.Valid() {
			return given.Millionths, true
		}
	}
	return 0, false
}

// excess returns how the work exceeds a limit of which some millionths are used, or nil if it fits.
func (w *work) excess(limit *effect.Limit, used int64) *outcome.Excess {
	asked, valid := w.amountFor(limit)
	if valid && used+asked <= limit.Most {
		return nil
	}

	excess := &outcome.Excess{Sum: limit.Sum, Limit: limit.Most, Used: used}
	if valid {
		excess.Asked = &asked
	}
	return excess
}

// countFunc counts a call toward the limit of a rule, and returns nil if it fits.
type countFunc func(*effect.Rule) *outcome.Excess

// limitCounter provides the [countFunc] of the state machine. Check err after using it.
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

	excess := eval.act.work.excess(limit, counted.Used)
	if excess != nil {
		excess.Resets = outcome.Time(eval.at.ClockAt(start + limit.Per.Millis()))
	}

	// Approved calls can pass the limit without end, but the sum must not overflow.
	asked, _ := eval.act.work.amountFor(limit)
	counted.Used = min(counted.Used+asked, 2*effect.AmountMax)
	return excess, kv.Save(m.scratch, key, &counted)
}
