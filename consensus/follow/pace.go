package follow

import "time"

const (
	pacePeriod = 2 * time.Second // of one measurement
	paceMin    = 100             // entries per second that a region may commit whatever the others send
	busyShare  = 1.0 / 3         // there is no limit while mirrors use less than this share of their slots' time
	workBytes  = 4 << 10         // count as an extra entry, so that large entries do not make this node look slow
)

// Pace returns how many entries per second this region should commit at most, or 0 if there is no limit. Every 4 KiB
// count as an extra entry.
//
// Every region replays the entries of all others, so together they must not commit more than one node can replay. While
// its mirrors of their ledgers keep this node busy, it divides its own replay speed equally among the regions that
// write, including its own. An equally fast node does not mirror its own ledger, so it has one share left to catch up
// with.
//
// Only work that this node has done counts. The lag of a mirror would be a worse signal: a peer can claim any lag, and
// the region that writes most sees the least.
func (ms *Mirrors) Pace() float64 {
	limiter := ms.limiter
	limiter.mu.Lock()
	defer limiter.mu.Unlock()

	limiter.endPeriodIfDue()
	return limiter.pace
}

// usage is the load of all mirrors in one measurement period.
type usage struct {
	since          time.Time
	busy           time.Duration   // total time for which slots were held
	work           float64         // applied entries; see workBytes
	writingRegions map[string]bool // the regions of those entries
}

func newUsage() usage {
	return usage{since: time.Now(), writingRegions: map[string]bool{}}
}

// pace returns how many entries per second this region should commit at most, so that other regions can keep up with
// replaying them. That is the speed at which this node replayed other regions' entries in this period, divided among
// those regions and this one. It returns 0 if no limit is needed. slots is how many replays can run at once.
func (u *usage) pace(slots int) float64 {
	seconds := time.Since(u.since).Seconds()
	busySeconds := u.busy.Seconds() / float64(slots)

	hasSpareCapacity := busySeconds < busyShare*seconds
	tooFewToMeasure := u.work < paceMin*seconds // a single disk stall would dominate the result
	if hasSpareCapacity || tooFewToMeasure {
		return 0
	}

	speed := u.work / busySeconds
	return max(paceMin, speed/float64(len(u.writingRegions)+1))
}

// recordUsage adds to the current measurement period that replaying the ledger of region held a CPU slot for took, and
// applied the entries in executed. [Mirrors.Pace] derives this node's replay speed from that.
func (l *replayLimiter) recordUsage(region string, executed [][]byte, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.usage.busy += took
	if len(executed) > 0 {
		// Every workBytes count as an extra entry, so that large entries do not make this node look slow.
		l.usage.work += float64(len(executed)) + float64(entryBytes(executed))/workBytes
		l.usage.writingRegions[region] = true
	}
	l.endPeriodIfDue()
}

// endPeriodIfDue recomputes the pace, the limit on this region's commit rate, and starts a new measurement period if
// the current one is over. The caller must hold mu.
func (l *replayLimiter) endPeriodIfDue() {
	if time.Since(l.usage.since) >= pacePeriod {
		l.pace = l.usage.pace(cap(l.slots))
		l.usage = newUsage()
	}
}
