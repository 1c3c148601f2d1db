package region

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/periodic"
)

// ClockOffMax is how far a clock may differ from the median of the voters' clocks.
const ClockOffMax = 2 * time.Second

const (
	clockInterval         = 5 * time.Second        // between comparisons
	clockTimeout          = time.Second            // for one request; a slower response is too imprecise
	clockSoftTimeout      = 200 * time.Millisecond // after this, the clocks of a majority are enough
	clockJumpMax          = ClockOffMax            // wall against monotonic clock, since the last comparison
	clockTransferInterval = 10 * time.Second       // between a skewed leader's attempts to transfer leadership
)

// clockOffset returns how far the median of all voters' clocks is ahead of this voter's, given the offsets of the
// others.
func clockOffset(others []time.Duration) time.Duration {
	return MedianClock(append(slices.Clone(others), 0))
}

// MedianClock returns the median of one or more clock offsets, which are relative to this node's clock. It sorts
// offsets in place.
func MedianClock(offsets []time.Duration) time.Duration {
	slices.Sort(offsets)
	low := offsets[(len(offsets)-1)/2]
	high := offsets[len(offsets)/2]

	// With an even number, take the middle offset that is closer to this node's clock, because a single other clock may
	// itself be wrong.
	if low.Abs() < high.Abs() {
		return low
	}
	return high
}

// clockSample is a simultaneous reading of this machine's monotonic clock and wall clock.
type clockSample struct{ monotonic, wall time.Time }

// sampleClock reads both clocks. Round(0) strips the monotonic reading, which would hide a jump of the wall clock.
func (r *Region) sampleClock() clockSample {
	return clockSample{time.Now(), r.cfg.WallClock().Round(0)}
}

// jumpUntil returns how far the wall clock has jumped forward, relative to the monotonic clock, between this sample and
// a later one.
func (s clockSample) jumpUntil(now clockSample) time.Duration {
	return now.wall.Sub(s.wall) - now.monotonic.Sub(s.monotonic)
}

// peerClock is how far another voter's clock is ahead of this node's.
type peerClock struct {
	id     raft.ServerID
	offset time.Duration
}

// queryClocks queries the clocks of the other voters concurrently, and returns those that responded within
// clockTimeout. It waits for all voters until clockSoftTimeout, and after that only for a majority, this node included.
func (r *Region) queryClocks(ctx context.Context) []peerClock {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()

	voters := r.otherVoters()
	responses := make(chan *peerClock, len(voters))
	for _, id := range voters {
		go func() { responses <- r.queryClock(ctx, id) }()
	}

	softTimeout := time.NewTimer(clockSoftTimeout)
	defer softTimeout.Stop()

	var clocks []peerClock
	waitForAll := true
	for responded := 0; responded < len(voters); {
		hasMajority := 2*(len(clocks)+1) > len(voters)+1
		if !waitForAll && hasMajority {
			break
		}
		select {
		case c := <-responses:
			responded++
			if c != nil {
				clocks = append(clocks, *c)
			}
		case <-softTimeout.C:
			waitForAll = false
		}
	}

	return clocks
}

// queryClock measures the offset of another voter's clock. It returns nil if the voter does not respond, or responds
// too slowly for a precise measurement.
func (r *Region) queryClock(ctx context.Context, id raft.ServerID) *peerClock {
	start := time.Now()
	wall := r.cfg.WallClock()
	peer, err := r.cfg.QueryPeer(ctx, id)
	roundTrip := time.Since(start)
	if err != nil || roundTrip > clockTimeout {
		r.cfg.Logger.Debug("a voter did not report its clock", "peer", string(id), "error", err)
		return nil
	}

	// Assume that the peer read its clock halfway through the request.
	ownTime := wall.Add(roundTrip / 2).Round(0)
	return &peerClock{id: id, offset: time.UnixMilli(peer.ClockMillis).Sub(ownTime)}
}

// checkClock compares this leader's clock with the median of all voters' clocks, and returns ErrClockOff if they differ
// by more than ClockOffMax. Otherwise, the current time becomes the base for the timestamps of Raft entries. It also
// records which other voter's clock is closest to the median, as the target of a leadership transfer.
func (r *Region) checkClock(ctx context.Context) error {
	// Sample before querying, so that a jump during the queries is detected later.
	sample := r.sampleClock()
	clocks := r.queryClocks(ctx)
	offsets := make([]time.Duration, 0, len(clocks)+1)
	for _, c := range clocks {
		offsets = append(offsets, c.offset)
	}

	// If the wall clock has jumped since the last successful comparison, count the time from before the jump as another
	// clock. It breaks the tie if only one other voter responds.
	if base, ok := r.lastGoodClock.Load().(clockSample); ok && base.jumpUntil(sample).Abs() > clockJumpMax {
		offsets = append(offsets, -base.jumpUntil(sample))
	}

	offset := clockOffset(offsets)
	if len(clocks) > 0 {
		closest := slices.MinFunc(clocks, func(a, b peerClock) int {
			return cmp.Compare((a.offset - offset).Abs(), (b.offset - offset).Abs())
		})
		r.bestClockVoter.Store(closest.id)
	}

	if offset.Abs() <= ClockOffMax {
		r.lastGoodClock.Store(sample)
		return nil
	}

	return fmt.Errorf("%w: %v from the median (limit %v). Synchronize the clocks with chrony or ntpd: %s",
		ErrClockOff, -offset.Round(time.Millisecond), ClockOffMax, r.describeClocks(clocks))
}

// describeClocks formats the current time of this node and of the other voters for an error message.
func (r *Region) describeClocks(clocks []peerClock) string {
	now := r.cfg.WallClock()
	text := "local time is " + now.UTC().Format(time.RFC3339)
	for _, c := range clocks {
		text += fmt.Sprintf(", on %s %s", c.id, now.Add(c.offset).UTC().Format(time.RFC3339))
	}
	return text
}

// isClockSteady reports whether the wall clock agreed with the other voters' clocks at the last comparison, and has not
// jumped since. If not, it wakes the leader loop to compare the clocks immediately.
func (r *Region) isClockSteady() bool {
	sample, ok := r.lastGoodClock.Load().(clockSample)
	if ok && sample.jumpUntil(r.sampleClock()).Abs() <= clockJumpMax {
		return true
	}
	periodic.Wake(r.clockJumpCh)
	return false
}

// stampMillis returns the timestamp for a Raft entry: the wall clock at the last successful comparison with the other
// voters' clocks, plus the monotonic time since then. A jump of the wall clock therefore has no effect before the next
// comparison.
func (r *Region) stampMillis() int64 {
	sample, _ := r.lastGoodClock.Load().(clockSample) // set before the leader accepts proposals
	return sample.wall.Add(time.Since(sample.monotonic)).UnixMilli()
}
