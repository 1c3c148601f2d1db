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

// jumped returns how far the wall clock was changed.
func (l clockSample) jumped(now clockSample) time.Duration {
	return now.wall.Sub(l.wall) - now.monotonic.Sub(l.monotonic)
}

type clock struct {
	of    raft.ServerID
	ahead time.Duration
}

// askClocks requests the time of the other voters. It returns when all have responded, or after clockSoftTimeout when
// it has the clocks of a majority, this node included. It ignores answers after clockTimeout.
func (r *Region) askClocks(ctx context.Context) []clock {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()

	voters := r.otherVoters()
	answers := make(chan *clock, len(voters))
	for _, id := range voters {
		go func() { answers <- r.askClock(ctx, id) }()
	}

	patience := time.NewTimer(clockSoftTimeout)
	defer patience.Stop()

	var clocks []clock
	patient := true
	for answered := 0; answered < len(voters); {
		hasMajority := 2*(len(clocks)+1) > len(voters)+1
		if !patient && hasMajority {
			break
		}
		select {
		case c := <-answers:
			answered++
			if c != nil {
				clocks = append(clocks, *c)
			}
		case <-patience.C:
			patient = false
		}
	}

	return clocks
}

func (r *Region) askClock(ctx context.Context, id raft.ServerID) *clock {
	start := time.Now()
	wall := r.cfg.Wall()
	peer, err := r.cfg.AskPeer(ctx, id)
	took := time.Since(start)
	if err != nil || took > clockTimeout {
		r.cfg.Logger.Debug("a voter did not report its clock", "peer", string(id), "error", err)
		return nil
	}

	// Assume that the peer read its clock halfway through the request.
	ownTime := wall.Add(took / 2).Round(0)
	return &clock{of: id, ahead: time.UnixMilli(peer.ClockMillis).Sub(ownTime)}
}

// checkClock compares this leader's clock with those of its voters, and stores which voter's clock is closest to the
// median.
func (r *Region) checkClock(ctx context.Context) error {
	// The sample comes first, so that a change of the clock during the requests is detected later.
	sample := r.sampleClock()
	clocks := r.askClocks(ctx)
	offsets := make([]time.Duration, 0, len(clocks)+1)
	for _, c := range clocks {
		offsets = append(offsets, c.ahead)
	}

	// If this clock was changed, its old time counts as another clock. With only one other voter, the two then
	// decide.
	if base, ok := r.lastGoodClock.Load().(clockSample); ok && base.jumped(sample).Abs() > clockJumpMax {
		offsets = append(offsets, -base.jumped(sample))
	}

	offset := clockOffset(offsets)
	if len(clocks) > 0 {
		closest := slices.MinFunc(clocks, func(a, b clock) int {
			return cmp.Compare((a.ahead - offset).Abs(), (b.ahead - offset).Abs())
		})
		r.bestClock.Store(closest.of)
	}

	if offset.Abs() <= ClockOffMax {
		r.cfg.Hooks.ClockOff(0)
		r.lastGoodClock.Store(sample)
		return nil
	}

	r.cfg.Hooks.ClockOff(-offset)
	return fmt.Errorf("%w: %v from the median (limit %v). Synchronize the clocks with chrony or ntpd: %s",
		ErrClockOff, -offset.Round(time.Millisecond), ClockOffMax, r.clocksText(clocks))
}

func (r *Region) clocksText(clocks []clock) string {
	now := r.cfg.Wall()
	text := "local time is " + now.UTC().Format(time.RFC3339)
	for _, c := range clocks {
		text += fmt.Sprintf(", on %s %s", c.of, now.Add(c.ahead).UTC().Format(time.RFC3339))
	}
	return text
}

// clockSteady reports whether the wall clock was not changed since the last good comparison. If it was changed, the
// leader compares it again at once.
func (r *Region) clockSteady() bool {
	sample, ok := r.lastGoodClock.Load().(clockSample)
	if ok && sample.jumped(r.sampleClock()).Abs() <= clockJumpMax {
		return true
	}
	periodic.Wake(r.clockCh)
	return false
}

// stampMillis returns the time for a Raft entry: the wall clock at the last good comparison plus the time since then.
// A change of the wall clock therefore has no effect before the next comparison.
func (r *Region) stampMillis() int64 {
	sample, _ := r.lastGoodClock.Load().(clockSample) // set before the gate opens
	return sample.wall.Add(time.Since(sample.monotonic)).UnixMilli()
}
