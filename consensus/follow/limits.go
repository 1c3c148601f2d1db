package follow

import (
	"context"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/entry"
)

const pauseCheckInterval = 10 * time.Second // between calls of [MirrorsConfig.Pause]

// replayLimiter is a semaphore that limits the CPU time of mirrors to half of the processors. Mirrors acquire it for
// one batch at a time, so that a busy region hardly delays the mirrors of other regions, and this region's own work
// even less. It also measures their load for [Mirrors.Pace].
type replayLimiter struct {
	slots chan struct{}

	mu    sync.Mutex // guards the fields below
	usage usage      // of the current period
	pace  float64    // from the last period; see [Mirrors.Pace]
}

// newReplayLimiter returns a limiter with one slot for every two processors, and at least one.
func newReplayLimiter(processors int) *replayLimiter {
	return &replayLimiter{slots: make(chan struct{}, max(1, processors/2)), usage: newUsage()}
}

// acquire limits the CPU use of the mirrors of other regions' ledgers. It blocks until a slot is free, and returns the
// function that releases it and records how long it was held. executed is the batch of entries of region that the
// caller will apply, or nil if it only parses.
func (l *replayLimiter) acquire(region string, executed [][]byte) (release func()) {
	l.slots <- struct{}{}
	began := time.Now()

	return func() {
		l.recordUsage(region, executed, time.Since(began))
		<-l.slots
	}
}

// wrapParser returns a parser that holds a slot while it calls parse, so that signature checks count toward the CPU
// limit too. region is the one whose entries it parses.
func (l *replayLimiter) wrapParser(region string, parse EntryParser) EntryParser {
	return func(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
		release := l.acquire(region, nil)
		defer release()
		return parse(entries, verify)
	}
}

// limitedReplica is a replica that holds a slot of a [replayLimiter] while it applies entries.
type limitedReplica struct {
	MirrorReplica
	region  string
	limiter *replayLimiter
}

// ApplyParsed waits for a free slot, and applies the entries to the underlying replica.
func (r limitedReplica) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	release := r.limiter.acquire(r.region, entries)
	defer release()
	return r.MirrorReplica.ApplyParsed(parsed, entries)
}

// waitWhilePaused blocks while [MirrorsConfig.Pause] forbids the mirror to grow, for example because disk space is low,
// or until ctx ends. It reports whether the mirror was paused. The mirror stays open for readers while it waits, and is
// closed afterward.
func (m *Mirror) waitWhilePaused(ctx context.Context) bool {
	reason := m.parent.cfg.Pause(m.region)
	if reason == "" {
		return false
	}

	m.parent.cfg.Logger.Warn("paused mirroring another region's ledger", "mirror_of", m.region, "reason", reason)
	for reason != "" && ctx.Err() == nil {
		m.setStatus(func(st *MirrorStatus) { st.Paused = reason })

		// Keep the store open without following the region. If a reader has reported an error, reopen and check it.
		m.closeUnreadable()
		if err := m.openStandby(ctx); err != nil && ctx.Err() == nil {
			m.recordFailure(err) // the next iteration discards a damaged mirror, which frees disk space
		}
		_ = periodic.Sleep(ctx, pauseCheckInterval) // if ctx has ended, so does the loop
		reason = m.parent.cfg.Pause(m.region)
	}

	m.setStatus(func(st *MirrorStatus) { st.Paused = "" })
	m.closeStandby()
	return true
}

// checkPause calls stop if the mirror may no longer grow, for example because disk space is low. It runs as a
// [periodic.Task] while the mirror follows its region, and returns the delay until its next run.
func (m *Mirror) checkPause(stop context.CancelCauseFunc) time.Duration {
	if m.parent.cfg.Pause(m.region) != "" {
		stop(errPaused)
		return periodic.Done
	}
	return pauseCheckInterval
}
