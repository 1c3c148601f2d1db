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
	clockInterval         = 5 * time.Second // between comparisons
	clockTimeout          = time.Second     // for one request; a slower response is too imprecise
	clockSoftTimeout      = 200 * time.Millisecond
	clockJumpMax          = ClockOffMax // between the wall clock and the monotonic clock since the last comparison
	clockTransferInterval = 10 * time.Second
)

// clockOffset returns how far the median of all voters' clocks is ahead of this voter's clock.
func clockOffset(others []time.Duration) time.Duration {
	return MedianClock(append(slices.Clone(others), 0))
}

// MedianClock sorts the offsets of one or more clocks from this node's, and returns their median. If their number is
// even, it uses the one of the two in the middle that is closer to this node's, because one other clock alone may be
// wrong.
func MedianClock(offsets []time.Duration) time.Duration {
	slices.Sort(offsets)
	low := offsets[(len(offsets)-1)/2]
	high := offsets[len(offsets)/2]
	if low.Abs() < high.Abs() {
		return low
	}
	return high
}

// clockSample is a reading of both clocks of this machine at the same moment.
type clockSample struct{ monotonic, wall time.Time }

func (r *Region) sampleClock() clockSample { return clockSample{time.Now(), r.cfg.Wall().Round(0)} }

// jumpUntil returns how far the wall clock was changed.
func (s clockSample) jumpUntil(now clockSample) time.Duration {
	return now.wall.Sub(s.wall) - now.monotonic.Sub(s.monotonic)
}

type peerClock struct {
	id     raft.ServerID
	offset time.Duration
}

// queryClocks requests the time of the other voters. It returns when all have responded, or after clockSoftTimeout when
// it has the clocks of a majority, this node included. It ignores answers after clockTimeout.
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

func (r *Region) queryClock(ctx context.Context, id raft.ServerID) *peerClock {
	start := time.Now()
	wall := r.cfg.Wall()
	peer, err := r.cfg.AskPeer(ctx, id)
	roundTrip := time.Since(start)
	if err != nil || roundTrip > clockTimeout {
		r.cfg.Logger.Debug("a voter did not report its clock", "peer", string(id), "error", err)
		return nil
	}

	// Assume that the peer read its clock halfway through the request.
	ownTime := wall.Add(roundTrip / 2).Round(0)
	return &peerClock{id: id, offset: time.UnixMilli(peer.ClockMillis).Sub(ownTime)}
}

// checkClock compares this leader's clock with those of its voters, and stores which voter's clock is closest to the
// median.
func (r *Region) checkClock(ctx context.Context) error {
	// The sample comes first, so that a change of the clock during the requests is detected later.
	sample := r.sampleClock()
	clocks := r.queryClocks(ctx)
	offsets := make([]time.Duration, 0, len(clocks)+1)
	for _, c := range clocks {
		offsets = append(offsets, c.offset)
	}

	// If this clock was changed, its old time counts as another clock. With only one other voter, the two then
	// decide.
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
		r.cfg.Hooks.ClockOff(0)
		r.lastGoodClock.Store(sample)
		return nil
	}

	r.cfg.Hooks.ClockOff(-offset)
	return fmt.Errorf("%w: %v from the median (limit %v). Synchronize the clocks with chrony or ntpd: %s",
		ErrClockOff, -offset.Round(time.Millisecond), ClockOffMax, r.describeClocks(clocks))
}

func (r *Region) describeClocks(clocks []peerClock) string {
	now := r.cfg.Wall()
	text := "local time is " + now.UTC().Format(time.RFC3339)
	for _, c := range clocks {
		text += fmt.Sprintf(", on %s %s", c.id, now.Add(c.offset).UTC().Format(time.RFC3339))
	}
	return text
}

// isClockSteady reports whether the wall clock was not changed since the last good comparison. If it was changed, the
// leader compares it again at once.
func (r *Region) isClockSteady() bool {
	sample, ok := r.lastGoodClock.Load().(clockSample)
	if ok && sample.jumpUntil(r.sampleClock()).Abs() <= clockJumpMax {
		return true
	}
	periodic.Wake(r.clockJumpCh)
	return false
}

// stampMillis returns the time for a Raft entry: the wall clock at the last good comparison plus the time since then.
// A change of the wall clock therefore has no effect before the next comparison.
func (r *Region) stampMillis() int64 {
	sample, _ := r.lastGoodClock.Load().(clockSample) // set before the gate opens
	return sample.wall.Add(time.Since(sample.monotonic)).UnixMilli()
}
