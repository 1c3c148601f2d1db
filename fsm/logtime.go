package fsm

// The region measures durations in log time: reputation, the replay window, quotas, and the market's epochs. Log time
// follows the leader's clock and never goes back. If the clock is set back, log time is ahead of it. It then runs at
// half speed until the clock has caught up.
//
// Times from outside are compared with the leader's clock instead: the timestamps of proofs and the end of approvals.
// So a region whose clocks were ahead accepts proofs again as soon as the clocks are right.

// quietMillisMax limits the time between two entries that counts while log time is ahead of the clock. Otherwise a
// clock that was far behind and is set right would advance log time by half the difference.
const quietMillisMax = 14 * 24 * 3_600_000

// moment is a point in time by log time and by the leader's clock, in Unix milliseconds. Log time is never behind the
// clock.
type moment struct {
	log, clock int64
	horizon    int64 // index of an entry
}

// at returns the moment of the next entry, given the leader's clock.
func (h *head) at(clock int64) moment {
	if clock >= h.TimeMillis {
		return moment{clock, clock, h.History.Horizon}
	}
	// Halving the difference would lose half a millisecond with every entry.
	passed := clock/2 - (h.TimeMillis-h.AheadMillis)/2
	return moment{h.TimeMillis + min(max(passed, 0), quietMillisMax/2), clock, h.History.Horizon}
}

// clockAt returns what the leader's clock will show at a later log time.
func (t moment) clockAt(log int64) int64 { return min(log, t.clock+2*(log-t.log)) }

// minute returns the number of the current minute of log time.
func (t moment) minute() int64 { return t.log / minuteMillis }
