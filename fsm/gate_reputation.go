package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/exact"
	"github.com/bizra/bizra/fsm/ntu"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// No gate can verify the scores that an agent claims for itself. So the machine records how the agent's proofs ended,
// and computes a pass rate and a reputation from that.

const (
	// passRateFactor is the weight of the past in the pass rate, an exponential moving average over outcomes. It is
	// also the part of the deficit to 1 that remains after each minute.
	passRateFactor = 0.95
	agentWindow    = 12 // number of outcomes that an agent's unit covers

	// recoveryMinutesMax is the number of minutes after which a deficit is gone: 0.95^1000 < 1e-22.
	recoveryMinutesMax = 1000
	// claimTolerance allows for rounding errors, such as in 0.85 + 0.10.
	claimTolerance = 1e-9
)

// conduct is the state's record of how an agent's proofs ended. It belongs to the agent_id, so an agent that registers
// a new key keeps it.
type conduct struct {
	_           struct{} `cbor:",toarray"`
	Accepted    int64    // number of accepted proofs, whatever the action
	Refused     int64
	Failed      int64   // accepted transitions to failed
	Outcomes    int64   // proofs that counted, see [evaluation.measured]
	PassRate    float64 // pass rate at Minute
	Minute      int64   // minute of log time of the last outcome
	Unit        []byte  // unit over the outcomes, encoded
	Breaker     outcome.BreakerState
	SinceMillis int64 // log time of the breaker's last decision
	UntilMillis int64 // log time at which the last mute ends
	Mutes       int64 // in a row
	Fresh       int64 // outcomes since the breaker's last decision
	Bad         int64 // those of Fresh that were failures
	Used        usage // of the agent's quota

	unit ntu.Unit // decoded from Unit
}

// loadConduct reads an agent's conduct. An agent without proofs has a clean one.
func loadConduct(e encoding, g store.Getter, id string) (*conduct, error) {
	c := &conduct{PassRate: 1}
	found, err := load(e, g, stateKeyOf(stateConduct, id), c)
	if err == nil && found {
		err = c.unit.UnmarshalBinary(c.Unit)
	} else if err == nil {
		c.unit, err = ntu.New(ntu.Config{Window: agentWindow})
	}

	if err != nil {
		return nil, fmt.Errorf("read the conduct of agent %q: %w", id, err)
	}
	return c, nil
}

// passRateAt returns the pass rate at a log time. Each minute, the deficit to 1 shrinks by 5 %.
func (c *conduct) passRateAt(logTime int64) float64 {
	deficit := 1 - c.PassRate
	if deficit == 0 {
		return 1
	}
	for range min(logTime/minuteMillis-c.Minute, recoveryMinutesMax) {
		deficit = exact.Mul(passRateFactor, deficit)
	}
	return 1 - deficit
}

// claimMax returns the highest snr_score that the agent may claim at a log time. Up to after outcomes, that is 1.
func (c *conduct) claimMax(logTime int64, margin float64, after int64) float64 {
	if c.Outcomes < after {
		return 1
	}
	return min(1, c.passRateAt(logTime)+margin)
}

// claimAllowedMillis returns the log time from which the agent may claim a score, if it has no further outcomes until
// then.
func (c *conduct) claimAllowedMillis(logTime int64, claim, margin float64) int64 {
	deficit := 1 - c.passRateAt(logTime)
	minute := logTime / minuteMillis
	for range recoveryMinutesMax {
		if claim <= 1-deficit+margin+claimTolerance {
			break
		}
		deficit = exact.Mul(passRateFactor, deficit)
		minute++
	}
	return minute * minuteMillis
}

// reputation returns the belief of the agent's unit times its pass rate. The belief falls as soon as outcomes get
// worse, and the pass rate remembers for longer. The belief alone would be high for an agent that always fails.
func (c *conduct) reputation(logTime int64) float64 {
	return exact.Mul(c.unit.State().Belief, c.passRateAt(logTime))
}

// count counts a proof that became an entry. If it is measured, value is its outcome: see [evaluation.measured].
func (c *conduct) count(logTime int64, code pci.Code, measured bool, value float64) error {
	if code == pci.Success {
		c.Accepted++
	} else {
		c.Refused++
	}

	if !measured {
		return nil
	}
	if _, err := c.unit.Observe(value); err != nil {
		return fmt.Errorf("observe an outcome: %w", err)
	}

	c.PassRate = exact.Mul(passRateFactor, c.passRateAt(logTime)) + exact.Mul(1-passRateFactor, value)
	c.Minute = logTime / minuteMillis
	c.Outcomes++
	c.Fresh++
	if value == 0 {
		c.Bad++
	}
	return nil
}

// status returns the agent's status at a log time, under a constitution.
func (c *conduct) status(logTime int64, con *constitution.Constitution) *outcome.AgentStatus {
	s := &outcome.AgentStatus{
		Outcomes: c.Outcomes, PassRate: c.passRateAt(logTime), Reputation: c.reputation(logTime), Breaker: c.Breaker,
		ClaimMax: c.claimMax(logTime, con.Thresholds.PassRateMargin, con.Thresholds.PassRateAfter),
	}
	if c.Breaker == outcome.Muted {
		s.Until = outcome.Time(c.UntilMillis)
	}
	return s
}
