package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
)

// Each agent has a circuit breaker, which limits an agent with a bad reputation. Its next state depends only on the
// agent's conduct, the constitution and log time. The machine computes it when the agent sends its next proof that
// passes the first gates. Each change of state is a ledger entry of its own, so replicas that re-execute the ledger can
// check it.

// BreakerDecision is a change of the state of an agent's breaker, with its reasons.
type BreakerDecision struct {
	AgentID     string
	From, To    outcome.BreakerState
	Outcomes    int64   // number of the agent's outcomes
	Fresh       int64   // outcomes since the last decision
	Bad         int64   // those of Fresh that were failures
	Belief      float64 // of the agent's unit
	PassRate    float64 // pass rate
	Reputation  float64 // Belief times Measured
	UntilMillis int64   // log time at which a mute ends; 0 for other decisions
}

// due returns the next state of the breaker. due is false if the state stays the same at this log time.
func (c *conduct) due(logTime int64, b *constitution.Breaker) (to outcome.BreakerState, due bool) {
	reputation := c.reputation(logTime)
	switch c.Breaker {
	case outcome.Clear:
		return outcome.Throttled, c.Outcomes >= b.After && reputation < b.ThrottleBelow
	case outcome.Throttled:
		if reputation >= b.RestoreAbove {
			return outcome.Clear, true
		}
		return outcome.Muted, c.Fresh >= b.MuteAfter && reputation < b.MuteBelow
	case outcome.Muted:
		return outcome.Probation, logTime >= c.UntilMillis
	default:
		// The agent is on probation.
		if c.Bad >= b.ProbationFailures {
			return outcome.Muted, true
		}
		return outcome.Clear, c.Fresh > 0 && reputation >= b.RestoreAbove
	}
}

// decide changes the breaker's state, if a change is due, or returns nil. Repeated calls end, because the next change
// needs another outcome or more time.
func (c *conduct) decide(agentID string, logTime int64, b *constitution.Breaker) *BreakerDecision {
	to, due := c.due(logTime, b)
	if !due {
		return nil
	}

	d := &BreakerDecision{
		AgentID: agentID, From: c.Breaker, To: to, Outcomes: c.Outcomes, Fresh: c.Fresh, Bad: c.Bad,
		Belief: c.unit.State().Belief, PassRate: c.passRateAt(logTime), Reputation: c.reputation(logTime),
	}
	if to == outcome.Muted {
		if logTime-c.UntilMillis >= b.MuteMillisMax {
			c.Mutes = 0 // the last one was long ago
		}
		c.UntilMillis = logTime + muteMillis(c.Mutes, b)
		c.Mutes++
		d.UntilMillis = c.UntilMillis
	}

	c.Breaker = to
	c.SinceMillis = logTime
	c.Fresh = 0
	c.Bad = 0
	return d
}

// muteMillis returns the duration of the next mute. It doubles with each one before it.
func muteMillis(mutes int64, b *constitution.Breaker) int64 {
	long := b.MuteMillis
	for range mutes {
		if long >= b.MuteMillisMax {
			break
		}
		long *= 2
	}
	return min(long, b.MuteMillisMax)
}

// limited returns the log time until which the breaker denies all proofs of the agent, or 0 if it allows them.
func (c *conduct) limited(logTime int64, b *constitution.Breaker) (untilMillis int64) {
	switch {
	case c.Breaker == outcome.Muted:
		return c.UntilMillis
	case c.Breaker != outcome.Clear && c.Used.at(logTime).MinuteProofs >= b.ThrottledPerMinute:
		return (logTime/minuteMillis + 1) * minuteMillis
	default:
		return 0
	}
}

// runBreaker appends the due decisions about the proof's agent. Then it denies the proof if the breaker or a quota
// does not allow it.
func (m *Machine) runBreaker(eval *evaluation, res *Result) error {
	if eval.conduct == nil {
		return nil
	}

	id := eval.sender.agent.ID
	for {
		decision := eval.conduct.decide(id, eval.at.log, &m.constitution.Breaker)
		if decision == nil {
			break
		}
		if err := m.appendDecision(decision, eval.at.log); err != nil {
			return err
		}
		res.BreakersMoved = true
	}

	var err error
	if eval.quota, err = quotaOf(m.enc, m.txn, &eval.sender.agent, eval.conduct, &m.head); err != nil {
		return err
	}

	until, reason := limited(eval.quota, eval.conduct, eval.at.log, m.constitution)
	if from := eval.sender.child; until == 0 && from != nil && from.ledger.UntilMillis > eval.at.log {
		until = from.ledger.UntilMillis
		reason = ReasonChildQuota
	}
	if until == 0 {
		return nil
	}

	// Nodes hold back a limited sender by its key, but an unlisted sender can take a new key each time.
	if from := eval.sender.child; from != nil && from.unlisted {
		return refuse(pci.RejectRoleViolation, ReasonChildKey)
	}

	eval.limited = eval.conduct.status(eval.at.log, m.constitution)
	eval.limited.Until = outcome.Time(eval.at.clockAt(until)) // clients do not know log time
	return &pci.Reject{Code: pci.RejectRateLimited, Detail: reason}
}

func (m *Machine) appendDecision(d *BreakerDecision, logTime int64) error {
	m.conductMoved(d.AgentID)
	at := stateKeyOf(stateLimited, d.AgentID)
	if d.To == outcome.Clear {
		m.txn.Delete(at)
	} else if err := save(m.enc, m.txn, at, d.To); err != nil {
		return err
	}
	return m.appendOwn(EntryBreaker, logTime, Outcome{Breaker: d})
}

// reexecuteBreaker re-executes a decision, which must be due at that log time.
func (m *Machine) reexecuteBreaker(e *Entry) error {
	id := e.Outcome.Breaker.AgentID
	if m.constitution == nil {
		return fmt.Errorf("%w: the entry decides about a breaker before genesis", ErrDiverged)
	}

	known, err := m.hasConduct(id)
	if err != nil {
		return err
	}
	if !known {
		return fmt.Errorf("%w: agent %.80q has sent no proofs yet, so no decision about it is due", ErrDiverged, id)
	}

	c, err := m.conductOf(id)
	if err != nil {
		return err
	}

	d := c.decide(id, e.TimeMillis, &m.constitution.Breaker)
	if d == nil {
		return fmt.Errorf("%w: no decision about agent %.80q is due at log time %d", ErrDiverged, id, e.TimeMillis)
	}
	return m.appendDecision(d, e.TimeMillis)
}

func (d *BreakerDecision) fields(m *pci.Fields) {
	m.Text("agent_id", &d.AgentID, agentIDBytesMax)
	m.Int("bad", &d.Bad)
	m.Float("belief", &d.Belief)
	m.Int("fresh", &d.Fresh)
	m.Token("from", &d.From)
	m.Int("outcomes", &d.Outcomes)
	m.Float("pass_rate", &d.PassRate)
	m.Float("reputation", &d.Reputation)
	m.Token("to", &d.To)
	m.Int("until", &d.UntilMillis)
}
