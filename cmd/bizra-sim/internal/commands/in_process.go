package commands

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/measure"
	"github.com/bizra/bizra/sim/report"
)

// nodesSlow is the size from which a run begins with a warning, and ends without stopping its nodes.
const nodesSlow = 3000

// simulateInProcess runs the simulation in this process.
func (s *settings) simulateInProcess(cmd *cobra.Command) (*report.Report, error) {
	plan, err := s.buildPlan()
	if err != nil {
		return nil, err
	}

	free := s.freeMemory()
	if err := measure.CheckMemory(plan, free, s.buildPlanWithNodes); err != nil {
		return nil, err
	}
	adjustMemory := measure.TuneMemory(plan, free)

	if nodes := plan.NodesAlive(); nodes >= nodesSlow {
		plan.LeaveRunning = true
		peakGiB := float64(measure.PeakMemory(plan, free)) / measure.GiB
		s.notef(cmd, "Simulating %d nodes (about %.1f GiB of memory). For a quick run, use --nodes 400.",
			nodes, peakGiB)
		s.notef(cmd, "Press Ctrl-C to stop and print partial results.")
	}

	endTrace, err := s.startTrace(&plan)
	if err != nil {
		return nil, err
	}
	s.announceSwarm(cmd)

	bar := newBar(cmd.ErrOrStderr())
	dog := sim.NewWatchdog(s.stall, func(dump []byte) {
		// A synctest bubble in which time has stopped cannot be ended in any other way.
		stalled := fmt.Errorf("virtual time has not advanced for %v; blocked goroutines:\n%s", s.stall, dump)
		fmt.Fprintf(cmd.ErrOrStderr(), "\nbizra-sim: %v\n", s.withRepeatCommands(stalled, s.seed))
		os.Exit(exitFailure)
	})
	defer dog.Stop()

	profiles := &measure.Profiles{Prefix: s.profile}
	if err := profiles.EnterPhase(sim.PhaseBootstrap); err != nil {
		return nil, err
	}

	rep, err := sim.Simulate(cmd.Context(), plan, func(p sim.Progress) {
		dog.Observe(p)
		adjustMemory()
		bar.show(p)
		_ = profiles.EnterPhase(p.Phase) // End returns the error
	})
	bar.clear()
	return rep, errors.Join(err, profiles.End(), endTrace())
}

// lineInterval is the time between two progress lines if the output is not a terminal.
const lineInterval = 10 * time.Second

// barColumns is the room that a progress line needs after its text: an ellipsis, the percentage and the bar.
const barColumns = 20

// bar shows progress: as a bar on a terminal, otherwise as a line from time to time.
type bar struct {
	bar      *progressbar.ProgressBar // nil if the output is not a terminal
	columns  func() int               // the terminal's current width, or 0 if it is unknown
	out      io.Writer
	began    time.Time
	lastLine time.Time
}

func newBar(w io.Writer) *bar {
	b := &bar{out: w, began: time.Now(), lastLine: time.Now()}
	f, ok := w.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) || os.Getenv("TERM") == "dumb" {
		return b
	}

	b.useTerminal(func() int {
		columns, _, _ := term.GetSize(int(f.Fd()))
		return columns
	})
	return b
}

// useTerminal makes b redraw one line instead of printing new ones.
func (b *bar) useTerminal(columns func() int) {
	b.columns = columns
	b.bar = progressbar.NewOptions(1, progressbar.OptionSetWriter(b.out), progressbar.OptionSetPredictTime(false),
		progressbar.OptionClearOnFinish(),
		progressbar.OptionSetWidth(8), progressbar.OptionSetElapsedTime(false))
}

func (b *bar) show(p sim.Progress) {
	text := fmt.Sprintf("%5s  %s: %s", time.Since(b.began).Round(time.Second), p.Phase, describePhase(p))
	done := p.NodesUp
	all := p.Nodes
	if p.Planned > 0 {
		done = int(p.Virtual / time.Millisecond)
		all = int(p.Planned / time.Millisecond)
	}
	if b.bar == nil {
		if time.Since(b.lastLine) >= lineInterval {
			b.lastLine = time.Now()
			fmt.Fprintln(b.out, text)
		}
		return
	}

	// A line that wraps cannot be redrawn in place, so each update would scroll the terminal.
	if columns := b.columns(); columns > barColumns {
		text = format.Truncate(text, columns-barColumns)
	}

	b.bar.Describe(text)
	b.bar.ChangeMax(max(1, all))
	_ = b.bar.Set(min(done, max(1, all)-1)) // an error of the terminal does not matter
}

// describePhase says what a run does in its current phase.
func describePhase(p sim.Progress) string {
	if p.Waiting != "" {
		return "waiting for " + p.Waiting
	}

	switch p.Phase {
	case sim.PhaseBootstrap:
		return fmt.Sprintf("%d of %d nodes started", p.NodesUp, p.Nodes)
	case sim.PhaseWorkstations, sim.PhaseAnchor, sim.PhasePatterns:
		return fmt.Sprintf("%v of virtual time", p.Virtual.Round(time.Second))
	case sim.PhaseSettle:
		return "connecting nodes and licensing agents"
	case sim.PhaseAudit:
		return "checking the ledgers of all nodes"
	case sim.PhaseClose:
		return "stopping nodes"
	}
	return fmt.Sprintf("%d of %d proofs sent, %d attested", p.Submitted, max(p.Submitted, p.Proofs), p.Attested)
}

func (b *bar) clear() {
	if b.bar != nil {
		_ = b.bar.Clear()
	}
}
