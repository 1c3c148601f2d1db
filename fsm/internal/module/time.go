package module

// The region measures durations in log time: reputation, the replay window, quotas, and the market's epochs. Log time
// follows the leader's clock and never goes back. If the clock is set back, log time is ahead of it. It then runs at
// half speed until the clock has caught up.
//
// Times from outside are compared with the leader's clock instead: the timestamps of proofs and the end of approvals.
// So a region whose clocks were ahead accepts proofs again as soon as the clocks are right.

// Durations in milliseconds.
const (
	MinuteMillis = 60_000
	DayMillis    = 24 * 60 * MinuteMillis
)

// entryGapMillisMax caps the clock time between two entries that counts while log time is ahead of the clock.
// Otherwise, correcting a clock that was far behind would advance log time by half the correction.
const entryGapMillisMax = 14 * DayMillis

// Time is the time of an entry, in Unix milliseconds.
type Time struct {
	LogMillis   int64 // never goes back, and is never behind Clock
	ClockMillis int64 // the leader's clock

	HorizonIndex  int64 // index of the first entry that execution may read
	HorizonMillis int64 // log time of that entry
}

// Next returns the time of the entry after t, given the leader's clock. Log time is the ledger's monotonic clock. It
// equals the leader's clock, unless that would move it backward. It then advances at half the clock's speed until the
// clock catches up.
func (t Time) Next(clock int64) Time {
	next := t
	next.ClockMillis = clock
	next.LogMillis = clock
	if clock < t.LogMillis {
		// Halve both readings. Halving their difference would lose half a millisecond with every entry.
		halfElapsed := clock/2 - t.ClockMillis/2

		// Cap the step. Otherwise, correcting a clock that was far behind would advance log time by half the
		// correction.
		next.LogMillis = t.LogMillis + min(max(halfElapsed, 0), entryGapMillisMax/2)
	}
	return next
}

// ClockAt returns what the leader's clock will show at a later log time. Log time, the ledger's monotonic clock, is
// ahead after the leader's clock was set back, and then runs at half speed until the two agree.
func (t Time) ClockAt(log int64) int64 { return min(log, t.ClockMillis+2*(log-t.LogMillis)) }

// Minute returns the number of the current minute of log time.
func (t Time) Minute() int64 { return t.LogMillis / MinuteMillis }
