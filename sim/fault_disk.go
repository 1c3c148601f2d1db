package sim

import (
	"errors"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
)

func diskFaults() map[string]kind {
	return map[string]kind{
		"slow-disk": {
			what:   "Raft log writes are slow",
			target: Voters,
			delay:  200 * time.Millisecond,
			begin:  onMachines(slowDisk),
		},
		"full-disk": {
			what:   "a disk fills up, so the node can't accept proofs as leader",
			target: Leaders,
			outage: true,
			begin:  onMachines(fullDisk),
		},
		"failed-write": {
			what:   "Raft log writes fail, which stops the node",
			target: Voters,
			outage: true,
			begin:  onMachines(failedWrite),
		},
		"torn-tail": {
			what:   "a power failure interrupts a Raft log write",
			target: Voters,
			outage: true,
			begin:  tearWrite,
		},
	}
}

func slowDisk(m *world.Machine, d time.Duration)    { m.WriteDelay.Add(int64(d)) }
func fullDisk(m *world.Machine, d time.Duration)    { m.DiskFull.Store(d > 0) }
func failedWrite(m *world.Machine, d time.Duration) { m.WritesFail.Store(d > 0) }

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
