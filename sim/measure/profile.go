package measure

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"

	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/report"
)

// Profiles writes a CPU profile for each phase of a run, and profiles of the heap and the goroutines when all nodes
// have worked.
type Profiles struct {
	Prefix string // of the file names; "" disables profiles
	phase  string
	cpu    *os.File // of the current phase
	taken  bool
	err    error
}

// End finishes the CPU profile of the phase. It returns all errors so far.
func (p *Profiles) End() error {
	if p.cpu != nil {
		pprof.StopCPUProfile()
		p.err = errors.Join(p.err, p.cpu.Close())
		p.cpu = nil
	}
	return p.err
}

// EnterPhase must be called with the current phase. It returns all errors so far.
func (p *Profiles) EnterPhase(phase string) error {
	if p.Prefix == "" || phase == p.phase {
		return p.err
	}
	if err := p.End(); err != nil {
		return err
	}

	afterWork := []string{sim.PhaseLive, sim.PhaseAnchor, sim.PhaseAudit, sim.PhaseClose}
	if !p.taken && slices.Contains(afterWork, phase) {
		p.taken = true
		runtime.GC()
		for _, name := range []string{"heap", "goroutine"} {
			p.err = errors.Join(p.err, report.WriteFile(p.Prefix+"-"+name+".pprof", func(w io.Writer) error {
				return pprof.Lookup(name).WriteTo(w, 0)
			}))
		}
	}

	var err error
	p.cpu, err = os.Create(p.Prefix + "-cpu-" + strings.ReplaceAll(phase, " ", "-") + ".pprof")
	if err == nil {
		err = pprof.StartCPUProfile(p.cpu)
	}

	p.phase = phase
	if err != nil {
		p.err = errors.Join(p.err, fmt.Errorf("write profiles: %w", err))
	}
	return p.err
}
