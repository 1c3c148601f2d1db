package memnet

import (
	"sync"
	"time"
)

const (
	// Arrival times are rounded up to tick, counted from the start of the network. In virtual time, CPUs work in
	// parallel only on events of the same instant. If every message had its own instant, a large simulation would
	// hardly run in parallel.
	tick = time.Millisecond
	// deadlineTick is coarser: most deadlines never expire, and each instant needs a timer.
	deadlineTick = 10 * time.Millisecond
)

// scheduler uses one timer for everything that is due at the same instant. With a timer for each stream, which every
// write resets, the runtime would spend most of its time scanning timers in a bubble of ten thousand hosts.
type scheduler struct {
	started time.Time

	mu       sync.Mutex
	instants map[time.Duration]*instant // by time since started
}

type instant struct {
	pipes []*pipe // whose readers to wake
	calls []func()
}

func newScheduler() *scheduler {
	return &scheduler{started: time.Now(), instants: make(map[time.Duration]*instant)}
}

// roundUp returns the first multiple of the unit, counted from the start, that is not before a time.
func (s *scheduler) roundUp(at time.Time, unit time.Duration) time.Time {
	if rest := at.Sub(s.started) % unit; rest > 0 {
		return at.Add(unit - rest)
	}
	return at
}

// wakeAt wakes the readers of a pipe at a rounded time.
func (s *scheduler) wakeAt(at time.Time, p *pipe) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.instant(at)
	i.pipes = append(i.pipes, p)
}

// callAfter calls f in a goroutine after the given time, rounded up.
func (s *scheduler) callAfter(after time.Duration, f func()) {
	at := s.roundUp(time.Now().Add(after), tick)
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.instant(at)
	i.calls = append(i.calls, f)
}

// instant is called with mu held.
func (s *scheduler) instant(at time.Time) *instant {
	key := at.Sub(s.started)
	i := s.instants[key]
	if i == nil {
		i = new(instant)
		s.instants[key] = i
		time.AfterFunc(time.Until(at), func() { s.run(key) })
	}
	return i
}

func (s *scheduler) run(key time.Duration) {
	s.mu.Lock()
	i := s.instants[key]
	delete(s.instants, key)
	s.mu.Unlock()
	for _, f := range i.calls {
		go f()
	}
	for _, p := range i.pipes {
		p.onWakeUp()
	}
}
