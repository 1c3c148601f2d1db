package follow

import (
	"context"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/entry"
)

const pauseCheck = 10 * time.Second // between calls of [MirrorsConfig.Pause]

// turns limits how much of the machine the ledgers of other regions take. Half of the processors execute them, and
// regions take turns, so that a region with many entries delays the mirrors of others little, and this region's own
// work even less.
type turns struct {
	places chan struct{}

	mu    sync.Mutex // guards the fields below
	usage usage      // of the current period
	pace  float64    // from the last period; see [Mirrors.Pace]
}

func newTurns(processors int) *turns {
	return &turns{places: make(chan struct{}, max(1, processors/2)), usage: newUsage()}
}

// take waits for a turn. executed has the entries that the turn executes, if any.
func (t *turns) take(region string, executed [][]byte) (done func()) {
	t.places <- struct{}{}
	began := time.Now()

	return func() {
		t.record(region, executed, time.Since(began))
		<-t.places
	}
}

func (t *turns) open(region string, do OpenEntries) OpenEntries {
	return func(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
		done := t.take(region, nil)
		defer done()
		return do(entries, verify)
	}
}

type replicaInTurn struct {
	MirrorReplica
	region string
	turns  *turns
}

func (r replicaInTurn) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	done := r.turns.take(r.region, entries)
	defer done()
	return r.MirrorReplica.ApplyParsed(parsed, entries)
}

// paused waits while the mirror may not grow, and reports whether it had to. The mirror can be read meanwhile.
func (c *Mirror) paused(ctx context.Context) bool {
	why := c.set.cfg.Pause(c.region)
	if why == "" {
		return false
	}

	c.set.cfg.Logger.Warn("paused mirroring another region's ledger", "mirror_of", c.region, "reason", why)
	for why != "" && ctx.Err() == nil {
		c.note(func(st *MirrorStatus) { st.Paused = why })
		c.closeUnreadable()
		if err := c.openStandby(ctx); err != nil && ctx.Err() == nil {
			c.failed(err) // a damaged mirror is discarded in the next round, which makes room
		}
		_ = periodic.Sleep(ctx, pauseCheck) // if ctx has ended, so does the loop
		why = c.set.cfg.Pause(c.region)
	}

	c.note(func(st *MirrorStatus) { st.Paused = "" })
	c.closeStandby()
	return true
}

// checkPause stops following if the mirror may no longer grow. It returns the time until the next check.
func (c *Mirror) checkPause(stop context.CancelCauseFunc) time.Duration {
	if c.set.cfg.Pause(c.region) != "" {
		stop(errPaused)
		return periodic.Done
	}
	return pauseCheck
}
