package pebblestore

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// busyDB is a database that always has a compaction to run.
type busyDB struct{ allowed, polls, started atomic.Int32 }

func (b *busyDB) GetAllowedWithoutPermission() int {
	b.polls.Add(1)
	return int(b.allowed.Load())
}

func (*busyDB) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	return true, pebble.WaitingCompaction{}
}

func (b *busyDB) Schedule(pebble.CompactionGrantHandle) bool {
	b.started.Add(1)
	return true
}

func TestCompactionScheduler_StartsWithoutPolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := &busyDB{}
		db.allowed.Store(1)
		s := newCompactionScheduler()
		s.Register(1, db)
		defer s.Unregister()

		<-time.After(30 * time.Second)
		if asked := db.polls.Load(); asked > 0 {
			t.Errorf("in 30 s without events, the database was asked %d times, want 0", asked)
		}

		_, first := s.TrySchedule()
		db.allowed.Store(2)
		s.UpdateGetAllowedWithoutPermission()
		<-time.After(time.Millisecond)
		if started := db.started.Load(); started != 1 {
			t.Errorf("a flush that allows one more compaction has started %d, want 1", started)
		}

		first.Done()
		if started := db.started.Load(); started != 2 {
			t.Errorf("after a compaction has ended, %d waiting ones have started, want 2", started)
		}
	})
}
