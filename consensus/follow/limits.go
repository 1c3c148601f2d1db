package follow

import (
	"context"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

const pauseCheckInterval = 10 * time.Second // between calls of [MirrorsConfig.Pause]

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
