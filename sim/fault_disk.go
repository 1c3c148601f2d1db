package sim

import (
	"errors"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
)

func diskFaults() map[string]kind {
	return map[string]kind{
		"slow-disk": {
			what:   "slow writes to the Raft log",
			target: Voters,
			delay:  200 * time.Millisecond,
			begin:  changeMachines(setSlowDisk),
		},
		"full-disk": {
			what:   "a lack of disk space",
			target: Leaders,
			outage: true,
			begin:  changeMachines(setDiskFull),
		},
		"failed-write": {
			what:   "failed writes to the Raft log",
			target: Voters,
			outage: true,
			begin:  changeMachines(setWritesFail),
		},
		"torn-tail": {
			what:   "power loss during a write to the Raft log",
			target: Voters,
			outage: true,
			begin:  tearWrite,
		},
	}
}

func setSlowDisk(m *world.Machine, d time.Duration)   { m.WriteDelay.Add(int64(d)) }
func setDiskFull(m *world.Machine, d time.Duration)   { m.DiskFull.Store(d > 0) }
func setWritesFail(m *world.Machine, d time.Duration) { m.WritesFail.Store(d > 0) }

// tearWrite interrupts a node's next write by a power failure.
func tearWrite(f *Fault, w *testbed) error {
	for _, n := range f.victims {
		n.Machine.Hits.Store(0)
		n.Machine.TearNextWrite.Store(true)
	}

	w.cutOffMachines(f)
	f.end = func() (errs error) {
		for _, n := range f.victims {
			if n.Machine.TearNextWrite.Swap(false) {
				continue // the node has written nothing
			}
			f.effects.Add(1)
			if n.Running() != nil {
				errs = errors.Join(errs, n.Crash())
			}
			n.Machine.Offline.Store(false)
			n.Machine.Hits.Store(0)
		}
		return errs
	}

	return nil
}
