package follow

import "time"

const (
	pacePeriod = 2 * time.Second // of one measurement
	paceMin    = 100             // entries per second that a region may commit whatever they cost
	busyShare  = 1.0 / 3         // there is no limit while mirrors use less than this share of their cores
	// idleShare is the part of the average mirror's time below which a region does not count as writing.
	idleShare = 0.1
	workBytes = 4 << 10 // count as an extra entry
	// replayFactor is how much longer a mirror takes for an entry than a voter of the entry's region takes to apply it.
	// The mirror also parses the entry, and verifies its signature.
	replayFactor = 2
)

// Pace returns how many entries per second this region should commit at most, or 0 if there is no limit. Every 4 KiB
// count as an extra entry.
//
// Every region replays the entries of all others, so together they must not commit more than one node can replay. While
// its mirrors of their ledgers keep this node busy, it divides the mirrors' cores equally among the regions that write,
// including its own. The pace is how many of this region's entries can be replayed with one share. An equally fast node
// does not mirror its own ledger, so it has one share left to catch up with.
//
// Another region can only decide whether it takes a share. It chooses what its entries cost, and can claim any lag, so
// neither counts.
func (ms *Mirrors) Pace() float64 {
	s := ms.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()

	s.endPeriodIfDue()
	return s.pace.limit
}

// RecordOwnProofs tells [Mirrors.Pace] how long this node took to apply proofs of its own region, of this total size.
func (ms *Mirrors) RecordOwnProofs(proofs, bytes int, took time.Duration) {
	s := ms.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pace.ownWork += float64(proofs) + float64(bytes)/workBytes
	s.pace.ownTime += took
	s.endPeriodIfDue()
}

// paceMeter measures this region's entries for [Mirrors.Pace].
type paceMeter struct {
	since   time.Time // start of the current period, to which the next two fields belong
	ownWork float64   // applied proofs; see workBytes
	ownTime time.Duration

	ownSpeed float64 // entries per second that one core replays, from the last period with proofs; 0 before the first
	limit    float64 // from the last period
}

// endPeriodIfDue recomputes the pace and starts a new period if the current one is over. The caller must hold mu.
func (s *scheduler) endPeriodIfDue() {
	period := time.Since(s.pace.since)
	if period < pacePeriod {
		return
	}

	next := paceMeter{since: time.Now(), ownSpeed: s.pace.ownSpeed}
	if s.pace.ownTime > 0 {
		next.ownSpeed = s.pace.ownWork / (replayFactor * s.pace.ownTime.Seconds())
	}

	busy, writers := s.collectBusyTime()
	isBusy := busy.Seconds() >= busyShare*s.cores*period.Seconds()
	if isBusy && next.ownSpeed > 0 {
		next.limit = max(paceMin, next.ownSpeed*s.cores/float64(writers+1))
	}
	s.pace = next
}

// collectBusyTime returns the time of all turns since the last call, and the number of regions that took more than a
// trace of it. The caller must hold mu.
func (s *scheduler) collectBusyTime() (total time.Duration, writers int) {
	for _, share := range s.shares {
		share.updateLoad(time.Now())
		total += share.busy
	}

	for _, share := range s.shares {
		if share.busy.Seconds() > idleShare*total.Seconds()/float64(len(s.shares)) {
			writers++
		}
		share.busy = 0
	}
	return total, writers
}
