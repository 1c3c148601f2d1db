package check

import (
	"sync"
	"testing"
	"time"
)

const (
	stopwatchTick = 20 * time.Millisecond
	stallMin      = 200 * time.Millisecond // a longer gap between two ticks is a stall
)

// Stopwatch measures real time without the stalls of this process. Use it for an upper bound on a duration: a busy machine may not run
// the test for seconds, which says nothing about the code.
type Stopwatch struct {
	mu      sync.Mutex
	began   time.Time
	last    time.Time // when this process was last seen to run
	stalled time.Duration
}

// StartStopwatch starts a stopwatch that runs until the test ends.
func StartStopwatch(t testing.TB) *Stopwatch {
	now := time.Now()
	s := &Stopwatch{began: now, last: now}
	var ticking sync.WaitGroup
	t.Cleanup(ticking.Wait)
	ticking.Go(func() {
		tick := time.NewTicker(stopwatchTick)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				s.Elapsed()
			case <-t.Context().Done():
				return
			}
		}
	})
	return s
}

// Elapsed returns the time since the start in which this process could run.
func (s *Stopwatch) Elapsed() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if gap := now.Sub(s.last); gap > stallMin {
		s.stalled += gap
	}
	s.last = now
	return now.Sub(s.began) - s.stalled
}
