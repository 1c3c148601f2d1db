package sim

import (
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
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

// tear writes the first half of the Raft entries and then disables the disk. It never writes half an entry, because a
// log drops that when it opens.
func (l *raftLog) tear(logs []*raft.Log) error {
	l.mount.disk.mu.Lock()
	defer l.mount.disk.mu.Unlock()
	l.mount.dead.Store(true)
	return l.InmemStore.StoreLogs(logs[:len(logs)/2])
}

// freeze stops all writes and network traffic. Timers continue; those of a real process
// would fire late, once it resumes.
func (m *machineState) freeze() {
	resumed := make(chan struct{})
	m.frozen.Store(&resumed)
	m.offline.Store(true)
}

func (m *machineState) resume() {
	if resumed := m.frozen.Swap(nil); resumed != nil {
		close(*resumed)
	}
	m.offline.Store(false)
}

func diskFaults() map[string]kind {
	return map[string]kind{
		"slow-disk": {
			what:   "writes to Raft's log are slow",
			target: Voters,
			delay:  200 * time.Millisecond,
			begin:  onMachines(slowDisk),
		},
		"full-disk": {
			what:   "a disk is full, so its node accepts no proofs while it leads",
			target: Leaders,
			outage: true,
			begin:  onMachines(fullDisk),
		},
		"failed-write": {
			what:   "writes to Raft's log fail, which stops the node",
			target: Voters,
			outage: true,
			begin:  onMachines(failedWrite),
		},
		"torn-tail": {
			what:   "a power failure interrupts a write to Raft's log",
			target: Voters,
			outage: true,
			begin:  tearWrite,
		},
	}
}

func slowDisk(m *machineState, d time.Duration)    { m.writeDelay.Add(int64(d)) }
func fullDisk(m *machineState, d time.Duration)    { m.full.Store(d > 0) }
func failedWrite(m *machineState, d time.Duration) { m.writesFail.Store(d > 0) }

// tearWrite interrupts a node's next write by a power failure.
func tearWrite(f *Fault, w *World) error {
	for _, n := range f.victims {
		n.machine.hits.Store(0)
		n.machine.tearNext.Store(true)
	}

	w.cutOffMachines(f)
	f.end = func() (errs error) {
		for _, n := range f.victims {
			if n.machine.tearNext.Swap(false) {
				continue // the node has written nothing
			}
			f.effects.Add(1)
			if n.Running() != nil {
				errs = errors.Join(errs, n.Crash())
			}
			n.machine.offline.Store(false)
			n.machine.hits.Store(0)
		}
		return errs
	}

	return nil
}
