package main

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"syscall"
)

// cost is an amount of resources.
type cost struct {
	cpuMicros, allocations, allocatedBytes float64
}

// used returns what the process has used since its start.
func used() cost {
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)

	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments

	return cost{
		cpuMicros:      float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1000,
		allocations:    float64(memory.Mallocs),
		allocatedBytes: float64(memory.TotalAlloc),
	}
}

type stage struct {
	name string
	cost
}

// meter sums up the cost of each stage. After the first error, it runs nothing.
type meter struct {
	stages []stage // in the order of their first run
	err    error
}

// run charges work to a stage.
func (m *meter) run(name string, work func() error) {
	if m.err != nil {
		return
	}

	before := used()
	if err := work(); err != nil {
		m.err = fmt.Errorf("stage %s: %w", name, err)
	}
	after := used()

	at := slices.IndexFunc(m.stages, func(s stage) bool { return s.name == name })
	if at < 0 {
		at = len(m.stages)
		m.stages = append(m.stages, stage{name: name})
	}

	sum := &m.stages[at]
	sum.cpuMicros += after.cpuMicros - before.cpuMicros
	sum.allocations += after.allocations - before.allocations
	sum.allocatedBytes += after.allocatedBytes - before.allocatedBytes
}

// each is [meter.run] for work on each proof of a command.
func (m *meter) each(name string, work func(i int) error) {
	m.run(name, func() error {
		for i := range proofsPerCommand {
			if err := work(i); err != nil {
				return err
			}
		}
		return nil
	})
}

// print writes the costs per transition.
func (m *meter) print(w io.Writer, transitions int) {
	n := float64(transitions)
	for _, s := range m.stages {
		fmt.Fprintf(w, "%-8s %6.1f µs %6.1f allocations %6.0f bytes\n",
			s.name, s.cpuMicros/n, s.allocations/n, s.allocatedBytes/n)
	}
}
