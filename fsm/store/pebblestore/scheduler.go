package pebblestore

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/internal/periodic"
)

// grantInterval limits how long a compaction could wait if Pebble allowed more of them without saying so.
const grantInterval = time.Minute

// compactionScheduler is Pebble's own scheduler of compactions without its ticker, which wakes an idle process ten
// times a second. A waiting compaction starts when another one ends, or when a flush has raised the number that may
// run.
type compactionScheduler struct {
	pebble.CompactionScheduler
	grantTask periodic.Task
}

func newCompactionScheduler() *compactionScheduler {
	// Pebble exports no other constructor.
	return &compactionScheduler{CompactionScheduler: pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()}
}

func (s *compactionScheduler) Register(goroutines int, db pebble.DBForCompaction) {
	s.CompactionScheduler.Register(goroutines, db)
	s.grantTask.Start(grantInterval, s.grantFreeSlots)
}

func (s *compactionScheduler) Unregister() {
	s.grantTask.Stop()
	s.CompactionScheduler.Unregister()
}

// UpdateGetAllowedWithoutPermission is called after a flush. Pebble then holds a mutex that grant needs.
func (s *compactionScheduler) UpdateGetAllowedWithoutPermission() { s.grantTask.RunWithin(0) }

// grantFreeSlots takes a free slot and returns it. That makes Pebble's scheduler give all free slots to waiting
// compactions.
func (s *compactionScheduler) grantFreeSlots() time.Duration {
	if free, slot := s.TrySchedule(); free {
		slot.Done()
	}
	return grantInterval
}
