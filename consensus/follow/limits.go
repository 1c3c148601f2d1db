package follow

import (
	"context"
	"runtime"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

const pauseCheck = 10 * time.Second // between calls of [CopiesConfig.Pause]

// turns limits how much of the machine the ledgers of other regions take. Half of the processors execute them, and regions take turns, so
// that a region with many entries delays the copies of others little, and this region's own work even less.
type turns chan struct{}

func newTurns() turns { return make(turns, max(1, runtime.GOMAXPROCS(0)/2)) }

func (t turns) take() (done func()) {
	t <- struct{}{}
	return func() { <-t }
}

func (t turns) open(do OpenEntries) OpenEntries {
	return func(entries [][]byte, verify bool) ([]*fsm.Entry, int, error) {
		defer t.take()()
		return do(entries, verify)
	}
}

type replicaInTurn struct {
	CopyReplica
	turns turns
}

func (r replicaInTurn) ApplyParsed(parsed []*fsm.Entry, entries [][]byte) error {
	defer r.turns.take()()
	return r.CopyReplica.ApplyParsed(parsed, entries)
}

// paused waits while the copy may not grow, and reports whether it had to. The copy can be read meanwhile.
func (c *Copy) paused(ctx context.Context) bool {
	why := c.set.cfg.Pause(c.region)
	if why == "" {
		return false
	}
	c.set.cfg.Logger.Warn("copying another region's ledger is paused", "copy_of", c.region, "reason", why)
	for why != "" && ctx.Err() == nil {
		c.note(func(st *CopyStatus) { st.Paused = why })
		c.closeUnreadable()
		if err := c.openStandby(ctx); err != nil && ctx.Err() == nil {
			c.failed(err) // a damaged copy is discarded in the next round, which makes room
		}
		_ = periodic.Sleep(ctx, pauseCheck) // if ctx has ended, so does the loop
		why = c.set.cfg.Pause(c.region)
	}
	c.note(func(st *CopyStatus) { st.Paused = "" })
	c.closeStandby()
	return true
}

// checkPause stops following if the copy may no longer grow. It returns the time until the next check.
func (c *Copy) checkPause(stop context.CancelCauseFunc) time.Duration {
	if c.set.cfg.Pause(c.region) != "" {
		stop(errPaused)
		return periodic.Done
	}
	return pauseCheck
}
