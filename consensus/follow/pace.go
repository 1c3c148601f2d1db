package follow

import "time"

const (
	pacePeriod = 2 * time.Second // of one measurement
	paceMin    = 100             // entries a second that a region may commit whatever the others send
	busyShare  = 1.0 / 3         // there is no pace while mirrors use less than this share of their time
	workBytes  = 4 << 10         // count as one more entry, so that large entries do not make this node look slow
)

// Pace returns how many entries a second this region should commit at most, or 0 if there is no limit. Each 4 KiB
// count as one more entry.
//
// Every region executes the entries of all others, so together they must not commit more than one node can execute.
// While its mirrors keep this node busy, it divides its own speed equally among the regions that write, its own
// included. An equally fast node does not mirror its own ledger, so it has one share left to catch up with.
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

// usage is what the mirrors did in one period.
type usage struct {
	since          time.Time
	busy           time.Duration   // sum of all turns
	work           float64         // executed entries; see workBytes
	writingRegions map[string]bool // the regions of those entries
}

func newUsage() usage {
	return usage{since: time.Now(), writingRegions: map[string]bool{}}
}

// pace computes the result of [Mirrors.Pace] for a node on which this number of turns can run at once.
func (u *usage) pace(slots int) float64 {
	seconds := time.Since(u.since).Seconds()
	busySeconds := u.busy.Seconds() / float64(slots)

	hasSpareCapacity := busySeconds < busyShare*seconds
	tooFewToMeasure := u.work < paceMin*seconds // one stall of the disk would decide
	if hasSpareCapacity || tooFewToMeasure {
		return 0
	}

	speed := u.work / busySeconds
	return max(paceMin, speed/float64(len(u.writingRegions)+1))
}

// recordUsage adds a turn to the current period.
func (l *replayLimiter) recordUsage(region string, executed [][]byte, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.usage.busy += took
	if len(executed) > 0 {
		l.usage.work += float64(len(executed)) + float64(entryBytes(executed))/workBytes
		l.usage.writingRegions[region] = true
	}
	l.endPeriodIfDue()
}

// endPeriodIfDue renews the pace once in each period. The caller must hold mu.
func (l *replayLimiter) endPeriodIfDue() {
	if time.Since(l.usage.since) >= pacePeriod {
		l.pace = l.usage.pace(cap(l.slots))
		l.usage = newUsage()
	}
}
