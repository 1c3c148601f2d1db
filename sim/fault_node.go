package sim

import (
	"cmp"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/sim/memnet"
)

func nodeFaults() map[string]kind {
	return map[string]kind{
		"crash": {
			what:   "a node loses power and starts again",
			target: Voters,
			outage: true,
			begin:  takeDown((*Node).Crash),
		},
		"restart": {
			what:   "an operator stops a node and starts it again",
			target: Voters,
			outage: true,
			begin:  takeDown((*Node).Stop),
		},
		"wipe": {
			what:   "a member starts again with an empty disk",
			target: Members,
			outage: true,
			begin:  takeDown(crashAndWipe),
		},
		"pause": {what: "a machine freezes for a while", target: Voters, outage: true, begin: pause},
		"slow-node": {
			what:   "a machine writes slowly to its disk and its network",
			target: Voters,
			delay:  100 * time.Millisecond,
			begin:  slowNode,
		},
		"leap": {what: "every wall clock leaps forward, also those of agents", delay: time.Hour, begin: leap},
		"clock-skew": {
			what:   "a wall clock is fast or slow",
			target: Voters,
			delay:  5 * time.Second,
			begin:  onMachines(skewClock),
		},
	}
}

// takeDown takes nodes down until the fault ends.
func takeDown(down func(*Node) error) func(*Fault, *testbed) error {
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

func crashAndWipe(n *Node) error {
	if err := n.Crash(); err != nil {
		return err
	}
	return n.wipe()
}

// onMachines changes the machines of nodes. It calls change with the fault's delay, and at the end with the negative of
// it.
func onMachines(change func(m *machineState, d time.Duration)) func(*Fault, *testbed) error {
	return func(f *Fault, _ *testbed) error {
		d := cmp.Or(f.cfg.Delay, 1)
		for _, n := range f.victims {
			n.machine.hits.Store(0)
			change(&n.machine, d)
		}

		f.end = func() error {
			for _, n := range f.victims {
				change(&n.machine, -d)
				f.effects.Add(n.machine.hits.Swap(0))
			}
			return nil
		}

		return nil
	}
}

func skewClock(m *machineState, d time.Duration) { m.clock.Add(int64(d)) }

// pause stops machines for a while.
func pause(f *Fault, w *testbed) error {
	err := onMachines(func(m *machineState, d time.Duration) {
		if d > 0 {
			m.freeze()
		} else {
			m.resume()
		}
	})(f, w)
	if err == nil {
		w.cutOffMachines(f)
	}
	return err
}

// cutOffMachines makes the network respect machineState.offline until the fault ends.
func (w *testbed) cutOffMachines(f *Fault) {
	w.partition(f.key(), func(from, to *Node) bool {
		switch {
		case from.machine.offline.Load():
			from.machine.hits.Add(1)
		case to.machine.offline.Load():
			to.machine.hits.Add(1)
		default:
			return false
		}
		return true
	})
}

// slowNode delays everything that nodes write.
func slowNode(f *Fault, w *testbed) error {
	if err := onMachines(slowDisk)(f, w); err != nil {
		return err
	}

	w.impair(f.key(), func(from, _ *Node, _ protocol.ID, _ time.Duration) (i memnet.Impairment) {
		if f.affects(from) {
			f.effects.Add(1)
			i.Delay = f.cfg.Delay
		}
		return i
	})

	return nil
}

func leap(f *Fault, w *testbed) error {
	w.leap(f.cfg.Delay)
	f.effects.Add(int64(len(w.All())))
	return nil
}
