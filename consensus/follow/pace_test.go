package follow

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/entry"
)

// timedReplica takes a fixed time for each entry.
type timedReplica struct {
	MirrorReplica
	each time.Duration
}

func (r timedReplica) ApplyParsed(_ []*entry.Entry, entries [][]byte) error {
	<-time.After(time.Duration(len(entries)) * r.each)
	return nil
}

func TestPace_LimitsOnlyUnderFlood(t *testing.T) {
	for name, c := range map[string]struct {
		entries, bytes int // of each frame, and of each entry
		each, between  time.Duration
		want           int
	}{
		"dead or paused":               {between: time.Second},
		"slow, whatever lag it claims": {entries: 200, each: time.Millisecond, between: time.Second},
		"a few entries that take long": {entries: 1, each: time.Second},
		"a flood, or a new mirror":     {entries: 100, each: time.Millisecond, want: 500},
		"a flood of large entries":     {entries: 10, bytes: 9 * workBytes, each: 10 * time.Millisecond, want: 500},
		"a flood of costly entries":    {entries: 10, each: 8 * time.Millisecond, want: paceMin},
	} {
		synctest.Test(t, func(t *testing.T) {
			mirrors := &Mirrors{limiter: newReplayLimiter(2)}
			replica := limitedReplica{timedReplica{each: c.each}, "b", mirrors.limiter}
			entries := slices.Repeat([][]byte{make([]byte, c.bytes)}, c.entries)
			for range 100 {
				_ = replica.ApplyParsed(nil, entries)
				<-time.After(c.between)
			}
			if got := int(mirrors.Pace()); got != c.want {
				t.Errorf("%s: the pace is %d, want %d", name, got, c.want)
			}

			<-time.After(5 * pacePeriod)
			if got := mirrors.Pace(); got != 0 {
				t.Errorf("%s: the pace is still %.0f after the load, want no limit", name, got)
			}
		})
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
				mirrors := &Mirrors{limiter: newReplayLimiter(2)}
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
					replica := limitedReplica{timedReplica{each: time.Second / speed}, fmt.Sprint(other), mirrors.limiter}
					running.Go(func() {
						lag := executeUntilDone(ctx, replica, &sizes[other])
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
func executeUntilDone(ctx context.Context, replica Replica, size *atomic.Int64) int64 {
	var executed int64
	for ctx.Err() == nil {
		next := min(size.Load()-executed, 200)
		if next == 0 {
			<-time.After(100 * time.Millisecond)
			continue
		}
		_ = replica.ApplyParsed(nil, make([][]byte, next))
		executed += next
	}

	return size.Load() - executed
}
