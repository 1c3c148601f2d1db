package pebblestore

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/internal/periodic"
)

// grantInterval limits how long a compaction could wait if Pebble raised its concurrency limit without notifying the
// scheduler.
const grantInterval = time.Minute

// compactionScheduler is Pebble's own compaction scheduler without its ticker, which wakes an idle process ten times a
// second. A waiting compaction starts when another one ends, or when a flush has raised the concurrency limit.
type compactionScheduler struct {
	pebble.CompactionScheduler
	grantTask periodic.Task
}

func newCompactionScheduler() *compactionScheduler {
	// Pebble exports no other constructor.
	return &compactionScheduler{CompactionScheduler: pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()}
}

// Register implements pebble.CompactionScheduler. It also starts the task that lets waiting compactions run, in place
// of Pebble's ticker.
func (s *compactionScheduler) Register(goroutines int, db pebble.DBForCompaction) {
	s.CompactionScheduler.Register(goroutines, db)
	s.grantTask.Start(grantInterval, s.grantFreeSlots)
}

// Unregister implements pebble.CompactionScheduler. It first stops the task that Register started.
func (s *compactionScheduler) Unregister() {
	s.grantTask.Stop()
	s.CompactionScheduler.Unregister()
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. Pebble calls it after a flush, while holding
// a mutex that grantFreeSlots needs, so it only wakes the background task.
func (s *compactionScheduler) UpdateGetAllowedWithoutPermission() { s.grantTask.RunWithin(0) }

// grantFreeSlots makes Pebble's scheduler give all free slots to waiting compactions, by taking a slot and releasing
// it. It returns the delay until its next run.
func (s *compactionScheduler) grantFreeSlots() time.Duration {
	if free, slot := s.TrySchedule(); free {
		slot.Done()
	}
	return grantInterval
}
