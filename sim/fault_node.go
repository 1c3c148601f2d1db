package sim

import (
	"cmp"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
)

func nodeFaults() map[string]kind {
	return map[string]kind{
		"crash": {
			what:   "power loss",
			target: Voters,
			outage: true,
			begin:  takeDown((*world.Node).Crash),
		},
		"restart": {
			what:   "graceful restarts",
			target: Voters,
			outage: true,
			begin:  takeDown((*world.Node).Stop),
		},
		"wipe": {
			what:   "restarts with an empty disk",
			target: ReadReplicas,
			outage: true,
			begin:  takeDown(crashAndWipe),
		},
		"pause": {what: "machine freezes", target: Voters, outage: true, begin: pauseMachines},
		"slow-node": {
			what:   "slow disk and network writes",
			target: Voters,
			delay:  100 * time.Millisecond,
			begin:  slowDownNodes,
		},
		"leap": {
			what:      "a forward jump of all wall clocks",
			delay:     time.Hour,
			noRegions: true,
			begin:     advanceClocks,
		},
		"clock-skew": {
			what:   "wrong wall clocks",
			target: Voters,
			delay:  5 * time.Second,
			begin:  changeMachines(skewClock),
		},
	}
}

// takeDown takes nodes down until the fault ends.
func takeDown(down func(*world.Node) error) func(*Fault, *testbed) error {
	return func(f *Fault, _ *testbed) error {
		for _, n := range f.victims {
			if err := down(n); err != nil {
				return err
			}
			f.effects.Add(1)
		}
		return nil
	}
}

func crashAndWipe(n *world.Node) error {
	if err := n.Crash(); err != nil {
		return err
	}
	return n.Wipe()
}

// changeMachines changes the machines of nodes. It calls change with the fault's delay, and at the end with the
// negative of it.
func changeMachines(change func(m *world.Machine, d time.Duration)) func(*Fault, *testbed) error {
	return func(f *Fault, _ *testbed) error {
		d := cmp.Or(f.cfg.Delay, 1)
		for _, n := range f.victims {
			n.Machine.Hits.Store(0)
			change(&n.Machine, d)
		}

		f.end = func() error {
			for _, n := range f.victims {
				change(&n.Machine, -d)
				f.effects.Add(n.Machine.Hits.Swap(0))
			}
			return nil
		}

		return nil
	}
}

func skewClock(m *world.Machine, d time.Duration) { m.ClockSkew.Add(int64(d)) }

// pauseMachines stops machines for a while.
func pauseMachines(f *Fault, w *testbed) error {
	err := changeMachines(func(m *world.Machine, d time.Duration) {
		if d > 0 {
			m.Freeze()
		} else {
			m.Resume()
		}
	})(f, w)
	if err == nil {
		w.cutOffMachines(f)
	}
	return err
}

// cutOffMachines makes the network respect Machine.Offline until the fault ends.
func (w *testbed) cutOffMachines(f *Fault) {
	w.Partition(f.key(), func(from, to *world.Node) bool {
		switch {
		case from.Machine.Offline.Load():
			from.Machine.Hits.Add(1)
		case to.Machine.Offline.Load():
			to.Machine.Hits.Add(1)
		default:
			return false
		}
		return true
	})
}

// slowDownNodes delays everything that nodes write.
func slowDownNodes(f *Fault, w *testbed) error {
	if err := changeMachines(setSlowDisk)(f, w); err != nil {
		return err
	}

	w.Impair(f.key(), func(from, _ *world.Node, _ protocol.ID, _ time.Duration) (i memnet.Impairment) {
		if f.affects(from) {
			f.effects.Add(1)
			i.Delay = f.cfg.Delay
		}
		return i
	})

	return nil
}

func advanceClocks(f *Fault, w *testbed) error {
	w.Leap(f.cfg.Delay)
	f.effects.Add(int64(len(w.All())))
	return nil
}
