package follow

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// replayFor takes one turn of a region's mirror.
func replayFor(mirrors *Mirrors, region string, took time.Duration) {
	_ = mirrors.scheduler.shareOf(region).run(func() error {
		<-time.After(took)
		return nil
	})
}

// recordOwnEntries records entries of this region, each of which takes a mirror the given time.
func recordOwnEntries(mirrors *Mirrors, entries, bytes int, each time.Duration) {
	mirrors.RecordOwnProofs(entries, entries*bytes, time.Duration(entries)*each/replayFactor)
}

func TestPace_DependsOnlyOnOwnEntries(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		frame, between time.Duration // of the other region
		ownBytes       int           // of each entry of this region
		ownEach        time.Duration
		want           int
	}{
		"dead or paused":               {between: time.Second, ownEach: ms},
		"slow, whatever lag it claims": {frame: 200 * ms, between: time.Second, ownEach: ms},
		"a flood of cheap entries":     {frame: ms, ownEach: ms, want: 500},
		"a flood of costly entries":    {frame: 100 * ms, ownEach: ms, want: 500},
		"an entry that takes long":     {frame: time.Minute, ownEach: ms, want: 500},
		"large own entries":            {frame: ms, ownBytes: 9 * workBytes, ownEach: 10 * ms, want: 500},
		"costly own entries":           {frame: ms, ownEach: 8 * ms, want: paceMin},
		"no own entries yet":           {frame: ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			mirrors := &Mirrors{scheduler: newScheduler(2)}
			recordOwnEntries(mirrors, 100, c.ownBytes, c.ownEach)
			replayFor(mirrors, "idle", time.Microsecond)

			ctx, cancel := context.WithTimeout(t.Context(), 3*pacePeriod)
			defer cancel()
			var replaying sync.WaitGroup
			replaying.Go(func() {
				for periodic.Sleep(ctx, c.between) == nil && ctx.Err() == nil {
					replayFor(mirrors, "b", c.frame)
				}
			})

			for range 2 {
				<-time.After(pacePeriod)
				if got := int(math.Round(mirrors.Pace())); got != c.want {
					t.Errorf("%s: the pace is %d, want %d", name, got, c.want)
				}
			}

			replaying.Wait()
			mirrors.Pace()
			<-time.After(5 * pacePeriod)
			if got := mirrors.Pace(); got != 0 {
				t.Errorf("%s: the pace is still %.0f after the load, want no limit", name, got)
			}
		})
	}
}

// At its pace, an honest region must not outrun its mirror on a voter that the liars keep busy.
func TestPace_KeepsHonestMirrorCaughtUpBesideLiars(t *testing.T) {
	const each = time.Millisecond
	for _, liars := range []int{1, 5} {
		for _, cost := range []time.Duration{5 * time.Millisecond, 40 * time.Millisecond, 10 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				defer cancel()
				leader := &Mirrors{scheduler: newScheduler(1)}
				cosigner := &Mirrors{scheduler: newScheduler(1)}
				recordOwnEntries(leader, 1, 0, each)

				var running sync.WaitGroup
				defer running.Wait()
				for liar := range liars {
					for _, mirrors := range []*Mirrors{leader, cosigner} {
						running.Go(func() {
							for ctx.Err() == nil {
								replayFor(mirrors, fmt.Sprint(liar), cost)
							}
						})
					}
				}

				var size atomic.Int64
				running.Go(func() {
					for periodic.Sleep(ctx, time.Second/4) == nil {
						size.Add(int64(leader.Pace() / 4))
					}
				})

				lag := executeUntilDone(ctx, cosigner, "honest", each, &size)
				if lag > paceMin || size.Load() < 1500 {
					t.Errorf("%d liars, %v each: the mirror lacks %d of %d entries", liars, cost, lag, size.Load())
				}
			})
		}
	}
}

// TestPace_KeepsMirrorsCaughtUpUnderOverload offers load for five minutes to regions that each execute 1,000 entries a
// second.
func TestPace_KeepsMirrorsCaughtUpUnderOverload(t *testing.T) {
	const speed, seconds = 1000, 300
	for name, offered := range map[string][]float64{
		"four regions":  {700, 700, 700, 700},
		"unequal loads": {1000, 700, 300, 100},
		"two of four":   {1000, 1000, 0, 0},
		"seven regions": {400, 400, 400, 400, 400, 400, 400},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
			defer cancel()
			sizes := make([]atomic.Int64, len(offered))
			var running sync.WaitGroup

			for own, rate := range offered {
				mirrors := &Mirrors{scheduler: newScheduler(2)}
				recordOwnEntries(mirrors, 1, 0, time.Second/speed)
				running.Go(func() {
					for periodic.Sleep(ctx, time.Second/4) == nil {
						allowed := min(rate, cmp.Or(mirrors.Pace(), rate))
						sizes[own].Add(int64(allowed / 4))
					}
				})

				for other := range offered {
					if other == own {
						continue
					}
					running.Go(func() {
						lag := executeUntilDone(ctx, mirrors, fmt.Sprint(other), time.Second/speed, &sizes[other])
						if lag > 3*speed {
							t.Errorf("%s: region %d ends %d entries behind region %d", name, own, lag, other)
						}
					})
				}
			}
			running.Wait()

			for i, rate := range offered {
				fair := min(rate, speed/float64(len(offered)))
				got := float64(sizes[i].Load()) / seconds
				if got < 0.9*fair {
					t.Errorf("%s: region %d committed %.0f entries a second, want %.0f", name, i, got, fair)
				}
			}
		})
	}
}

// executeUntilDone follows a fake ledger that has only a size. It returns the lag at the end.
func executeUntilDone(
	ctx context.Context, mirrors *Mirrors, region string, each time.Duration, size *atomic.Int64,
) int64 {
	var executed int64
	for ctx.Err() == nil {
		next := min(size.Load()-executed, 200)
		if next == 0 {
			<-time.After(100 * time.Millisecond)
			continue
		}
		replayFor(mirrors, region, time.Duration(next)*each)
		executed += next
	}

	return size.Load() - executed
}
