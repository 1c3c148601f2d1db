package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"strings"

	"github.com/bizra/bizra/sim"
)

// profiles writes a CPU profile for each phase of a run, and profiles of the heap and the goroutines when all nodes have worked.
type profiles struct {
	prefix string // of the file names; "" disables profiles
	phase  string
	cpu    *os.File // of the current phase
	taken  bool
	err    error
}

// end finishes the CPU profile of the phase. It returns all errors so far.
func (p *profiles) end() error {
	if p.cpu != nil {
		pprof.StopCPUProfile()
		p.err, p.cpu = errors.Join(p.err, p.cpu.Close()), nil
	}
	return p.err
}

// saw must be called with the current phase.
func (p *profiles) saw(phase string) {
	if p.prefix == "" || phase == p.phase || p.end() != nil {
		return
	}
	if !p.taken && (phase == sim.PhaseLive || phase == sim.PhaseAudit || phase == sim.PhaseClose) {
		p.taken = true
		runtime.GC()
		for _, name := range []string{"heap", "goroutine"} {
			p.err = errors.Join(p.err, writeFile(p.prefix+"-"+name+".pprof", func(w io.Writer) error { return pprof.Lookup(name).WriteTo(w, 0) }))
		}
	}
	var err error
	if p.cpu, err = os.Create(p.prefix + "-cpu-" + strings.ReplaceAll(phase, " ", "-") + ".pprof"); err == nil {
		err = pprof.StartCPUProfile(p.cpu)
	}
	if p.phase = phase; err != nil {
		p.err = errors.Join(p.err, fmt.Errorf("write profiles: %w", err))
	}
}
