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

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
)

// newPacedMirrors returns the mirrors of a voter that is connected to all other regions.
func newPacedMirrors(regions, processors int) *Mirrors {
	cfg := MirrorsConfig{
		Regions:   make([]string, regions-1),
		Peers:     func(string) []peer.ID { return []peer.ID{"voter"} },
		Connected: func(peer.ID) bool { return true },
	}
	return &Mirrors{cfg: cfg, scheduler: newScheduler(processors), pacer: pacer{latency: lateMax}}
}

// replayFor lets a region's mirror use the CPU for the given time.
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

// certifyAfter seals and certifies the ledger, and returns the pace just before the certificate.
func certifyAfter(mirrors *Mirrors, latency time.Duration) int {
	mirrors.RecordOwnCheckpoint(1)
	<-time.After(latency)
	defer mirrors.RecordOwnCertificate(1)
	return int(math.Round(mirrors.Pace()))
}

func TestPace_IsEqualShareWhileCertificateIsLate(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		usual, latency      time.Duration // 100 ms and 1 s by default
		regions, processors int           // 4 and 2 by default
		bytes               int           // of each entry of this region
		each                time.Duration
		isCutOff            bool
		want                int
	}{
		"on time":            {latency: 700 * ms, each: ms},
		"late":               {latency: 701 * ms, each: ms, want: 250},
		"distant regions":    {usual: 600 * ms, latency: 1600 * ms, each: ms},
		"distant and late":   {usual: 1600 * ms, latency: 1801 * ms, each: ms, want: 250},
		"stalled":            {latency: time.Hour, each: ms, want: 250},
		"no quorum":          {latency: time.Hour, each: ms, isCutOff: true},
		"five regions":       {regions: 5, each: ms, want: 200},
		"many processors":    {processors: 64, each: ms, want: 1000},
		"large own entries":  {bytes: 9 * workBytes, each: 10 * ms, want: 250},
		"costly own entries": {each: 8 * ms, want: paceMin},
		"no own entries yet": {},
	} {
		synctest.Test(t, func(t *testing.T) {
			mirrors := newPacedMirrors(cmp.Or(c.regions, 4), cmp.Or(c.processors, 2))
			mirrors.cfg.Connected = func(peer.ID) bool { return !c.isCutOff }
			recordOwnEntries(mirrors, 100, c.bytes, c.each)
			certifyAfter(mirrors, cmp.Or(c.usual, 100*ms))

			if got := certifyAfter(mirrors, cmp.Or(c.latency, time.Second)); got != c.want {
				t.Errorf("%s: the pace is %d, want %d", name, got, c.want)
			}
			if got := certifyAfter(mirrors, 0); got != c.want {
				t.Errorf("%s: the pace is %d right after the certificate, want %d", name, got, c.want)
			}

			<-time.After(paceDuration)
			if got := mirrors.Pace(); got != 0 {
				t.Errorf("%s: the pace is still %.0f after a minute, want no limit", name, got)
			}
		})
	}
}

func TestPace_IgnoresCostOfOtherRegions(t *testing.T) {
	for _, cost := range []time.Duration{time.Millisecond, 200 * time.Millisecond, 900 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			mirrors := newPacedMirrors(4, 2)
			recordOwnEntries(mirrors, 100, 0, time.Millisecond)

			// The liar takes the core while this region's entries are applied.
			for range 20 {
				<-time.After(speedPeriod)
				replayFor(mirrors, "liar", cost)
				recordOwnEntries(mirrors, 100, 0, time.Millisecond+cost/100)
			}
			if got := certifyAfter(mirrors, 2*time.Second); got != 250 {
				t.Errorf("beside entries of %v, the pace is %d, want 250", cost, got)
			}
		})
	}
}

// The liars flood only the cosigner, so the leader's own mirrors are idle. The honest region offers 0.6 cores of work.
func TestPace_KeepsCertificatesOnTimeBesideLiars(t *testing.T) {
	for _, c := range []struct {
		liars   int
		cost    time.Duration
		waitMax time.Duration
	}{
		{0, 0, time.Second},
		{1, 5 * time.Millisecond, 2 * time.Second},
		{1, 40 * time.Millisecond, 2 * time.Second},
		{1, 10 * time.Second, 2 * time.Second},
		{2, 5 * time.Millisecond, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			const offered, seconds = 600, 90
			ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
			defer cancel()
			regions := max(4, 3*c.liars+1)
			honest := &pacedRegion{name: "honest", mirrors: newPacedMirrors(regions, 1)}
			cosigner := newPacedMirrors(regions, 1)

			var running sync.WaitGroup
			for liar := range c.liars {
				running.Go(func() {
					for ctx.Err() == nil {
						replayFor(cosigner, fmt.Sprint(liar), c.cost)
					}
				})
			}
			honest.run(ctx, offered, cosigner)
			running.Wait()

			rate := honest.size.Load() / seconds
			isSlowed := rate < offered-10
			if honest.waitMax > c.waitMax || rate < paceMin || (c.liars == 0 && isSlowed) {
				t.Errorf("%d liars, %v each: %d entries a second waited up to %v", c.liars, c.cost, rate, honest.waitMax)
			}
		})
	}
}

// The leader's share is a whole core, but the liar leaves its mirror only half of the cosigner's only one.
func TestPace_FallsBelowShareForSlowerCosigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		honest := &pacedRegion{name: "honest", mirrors: newPacedMirrors(4, 8)}
		cosigner := newPacedMirrors(4, 1)

		var running sync.WaitGroup
		running.Go(func() {
			for ctx.Err() == nil {
				replayFor(cosigner, "liar", 5*time.Millisecond)
			}
		})
		honest.run(ctx, 600, cosigner)
		running.Wait()

		if honest.waitMax > 3*time.Second {
			t.Errorf("a seal waited %v for its certificate, want the backlog to stop growing within 3 s", honest.waitMax)
		}
	})
}

func TestPace_KeepsMirrorsCaughtUpUnderOverload(t *testing.T) {
	const seconds = 60
	for name, offered := range map[string][]float64{
		"four regions":  {700, 700, 700, 700},
		"unequal loads": {1000, 700, 300, 100},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
			defer cancel()
			regions := make([]pacedRegion, len(offered))
			for i := range regions {
				regions[i].name = fmt.Sprint(i)
				regions[i].mirrors = newPacedMirrors(len(offered), 2)
			}

			var running sync.WaitGroup
			for i := range regions {
				var cosigners []*Mirrors
				for step := 1; step < len(regions); step++ {
					cosigners = append(cosigners, regions[(i+step)%len(regions)].mirrors)
				}
				running.Go(func() { regions[i].run(ctx, offered[i], cosigners...) })
			}
			running.Wait()

			for i := range regions {
				fair := min(offered[i], 1000/float64(len(offered)))
				rate := float64(regions[i].size.Load()) / seconds
				if wait := regions[i].waitMax; rate < 0.9*fair || wait > 5*time.Second {
					t.Errorf("%s: region %d committed %.0f entries a second, want %.0f; they waited up to %v",
						name, i, rate, fair, wait)
				}
			}
		})
	}
}

// pacedRegion has a fake ledger with only a size. Each entry takes a mirror a millisecond.
type pacedRegion struct {
	name    string
	mirrors *Mirrors
	size    atomic.Int64
	waitMax time.Duration // of a checkpoint for its certificate
}

// run commits the offered rate, or the pace if that is lower, until ctx ends. It seals once per second, and certifies
// what all cosigners have replayed.
func (r *pacedRegion) run(ctx context.Context, offered float64, cosigners ...*Mirrors) {
	const ticksPerSecond = 10
	recordOwnEntries(r.mirrors, 1, 0, time.Millisecond)
	certifyAfter(r.mirrors, time.Second/ticksPerSecond)

	var replaying sync.WaitGroup
	defer replaying.Wait()
	replayed := make([]atomic.Int64, len(cosigners))
	for i, cosigner := range cosigners {
		replaying.Go(func() { r.replayOn(ctx, cosigner, &replayed[i]) })
	}

	for tick := 1; periodic.Sleep(ctx, time.Second/ticksPerSecond) == nil; tick++ {
		if waiting := r.mirrors.pacer.uncertified; len(waiting) > 0 {
			r.waitMax = max(r.waitMax, time.Since(waiting[0].sealedAt))
		}

		certified := r.size.Load()
		for i := range replayed {
			certified = min(certified, replayed[i].Load())
		}
		r.mirrors.RecordOwnCertificate(certified)

		allowed := min(offered, cmp.Or(r.mirrors.Pace(), offered))
		size := r.size.Add(int64(allowed / ticksPerSecond))
		if tick%ticksPerSecond == 0 {
			r.mirrors.RecordOwnCheckpoint(size)
		}
	}
}

func (r *pacedRegion) replayOn(ctx context.Context, cosigner *Mirrors, replayed *atomic.Int64) {
	for ctx.Err() == nil {
		next := min(r.size.Load()-replayed.Load(), 20)
		if next == 0 {
			<-time.After(50 * time.Millisecond)
			continue
		}

		replayFor(cosigner, r.name, time.Duration(next)*time.Millisecond)
		replayed.Add(next)
	}
}
