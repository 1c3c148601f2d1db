package follow

import (
	"context"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/entry"
)

const pauseCheckInterval = 10 * time.Second // between calls of [MirrorsConfig.Pause]

// replayLimiter limits how much of the machine the ledgers of other regions take. Half of the processors execute them,
// and regions take turns, so that a region with many entries delays the mirrors of others little, and this region's own
// work even less.
type replayLimiter struct {
	slots chan struct{}

	mu    sync.Mutex // guards the fields below
	usage usage      // of the current period
	pace  float64    // from the last period; see [Mirrors.Pace]
}

func newReplayLimiter(processors int) *replayLimiter {
	return &replayLimiter{slots: make(chan struct{}, max(1, processors/2)), usage: newUsage()}
}

// acquire waits for a turn. executed has the entries that the turn executes, if any.
func (l *replayLimiter) acquire(region string, executed [][]byte) (release func()) {
	l.slots <- struct{}{}
	began := time.Now()

	return func() {
		l.recordUsage(region, executed, time.Since(began))
		<-l.slots
	}
}

func (l *replayLimiter) wrapParser(region string, parse OpenEntries) OpenEntries {
	return func(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
		release := l.acquire(region, nil)
		defer release()
		return parse(entries, verify)
	}
}

type limitedReplica struct {
	MirrorReplica
	region  string
	limiter *replayLimiter
}

func (r limitedReplica) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	release := r.limiter.acquire(r.region, entries)
	defer release()
	return r.MirrorReplica.ApplyParsed(parsed, entries)
}

// waitWhilePaused waits while the mirror may not grow, and reports whether it had to. The mirror can be read meanwhile.
func (m *Mirror) waitWhilePaused(ctx context.Context) bool {
	reason := m.parent.cfg.Pause(m.region)
	if reason == "" {
		return false
	}

	m.parent.cfg.Logger.Warn("paused mirroring another region's ledger", "mirror_of", m.region, "reason", reason)
	for reason != "" && ctx.Err() == nil {
		m.setStatus(func(st *MirrorStatus) { st.Paused = reason })
		m.closeUnreadable()
		if err := m.openStandby(ctx); err != nil && ctx.Err() == nil {
			m.recordFailure(err) // a damaged mirror is discarded in the next round, which makes room
		}
		_ = periodic.Sleep(ctx, pauseCheckInterval) // if ctx has ended, so does the loop
		reason = m.parent.cfg.Pause(m.region)
	}

	m.setStatus(func(st *MirrorStatus) { st.Paused = "" })
	m.closeStandby()
	return true
}

// checkPause stops following if the mirror may no longer grow. It returns the time until the next check.
func (m *Mirror) checkPause(stop context.CancelCauseFunc) time.Duration {
	if m.parent.cfg.Pause(m.region) != "" {
		stop(errPaused)
		return periodic.Done
	}
	return pauseCheckInterval
}
