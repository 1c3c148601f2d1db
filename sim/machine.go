package sim

import (
	"sync/atomic"
	"syscall"
	"time"
)

// machineState holds the faults of a node's machine. The zero value is a healthy machine.
type machineState struct {
	frozen     atomic.Pointer[chan struct{}] // closed when the machine resumes
	offline    atomic.Bool                   // the network neither accepts nor delivers anything
	writeDelay atomic.Int64                  // nanoseconds, for each write to Raft's log
	full       atomic.Bool                   // the disk is full
	writesFail atomic.Bool                   // writes to Raft's log fail
	tearNext   atomic.Bool                   // a power failure interrupts the next write
	clock      atomic.Int64                  // nanoseconds by which the wall clock is fast
	hits       atomic.Int64                  // how often a fault affected the node
}

// write is called before each write to Raft's log and votes.
func (m *machineState) write() error {
	if resumed := m.frozen.Load(); resumed != nil {
		m.hits.Add(1)
		<-*resumed
	}
	if d := time.Duration(m.writeDelay.Load()); d > 0 {
		m.hits.Add(1)
		<-time.After(d)
	}
	if m.writesFail.Load() {
		m.hits.Add(1)
		return syscall.EIO
	}
	return nil
}

func (m *machineState) free() int64 {
	if m.full.Load() {
		m.hits.Add(1)
		return 0
	}
	return freeBytes
}

// clockOffset returns how far the wall clock is ahead.
func (m *machineState) clockOffset() time.Duration {
	d := time.Duration(m.clock.Load())
	if d != 0 {
		m.hits.Add(1)
	}
	return d
}

// tearsWrite reports whether a power failure interrupts this write.
func (m *machineState) tearsWrite() bool {
	if !m.tearNext.CompareAndSwap(true, false) {
		return false
	}
	m.hits.Add(1)
	m.offline.Store(true)
	return true
}

// freeze stops all writes and network traffic. Timers continue; those of a real process
// would fire late, once it resumes.
func (m *machineState) freeze() {
	resumed := make(chan struct{})
	m.frozen.Store(&resumed)
	m.offline.Store(true)
}

// resume undoes [machineState.freeze].
func (m *machineState) resume() {
	if resumed := m.frozen.Swap(nil); resumed != nil {
		close(*resumed)
	}
	m.offline.Store(false)
}
