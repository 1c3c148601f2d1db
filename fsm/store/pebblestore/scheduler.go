package pebblestore

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/internal/periodic"
)

// grantInterval limits how long a compaction could wait if Pebble allowed more of them without saying so.
const grantInterval = time.Minute

// scheduler is Pebble's own scheduler of compactions without its ticker, which wakes an idle process ten times a
// second. A waiting compaction starts when another one ends, or when a flush has raised the number that may run.
type scheduler struct {
	pebble.CompactionScheduler
	granting periodic.Task
}

func newScheduler() *scheduler {
	// Pebble exports no other constructor.
	return &scheduler{CompactionScheduler: pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()}
}

func (s *scheduler) Register(goroutines int, db pebble.DBForCompaction) {
	s.CompactionScheduler.Register(goroutines, db)
	s.granting.Start(grantInterval, s.grant)
}

func (s *scheduler) Unregister() {
	s.granting.Stop()
	s.CompactionScheduler.Unregister()
}

// UpdateGetAllowedWithoutPermission is called after a flush. Pebble then holds a mutex that grant needs.
func (s *scheduler) UpdateGetAllowedWithoutPermission() { s.granting.RunWithin(0) }

// grant takes a free slot and returns it. That makes Pebble's scheduler give all free slots to waiting compactions.
func (s *scheduler) grant() time.Duration {
	if free, slot := s.TrySchedule(); free {
		slot.Done()
	}
	return grantInterval
}
