package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sim/report"
)

// child runs the simulation in another process, because memory and goroutines are measured per process.
func (s *settings) child(cmd *cobra.Command) (*report.Report, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start a run: %w", err)
	}
	c := exec.CommandContext(cmd.Context(), self, s.arguments()...) //nolint:gosec // this program itself
	c.Args[0] = os.Args[0]
	// In its own process group, the child gets Ctrl-C only from this process, and only once.
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return c.Process.Signal(os.Interrupt) }
	var out bytes.Buffer
	c.Stdout, c.Stderr = &out, cmd.ErrOrStderr()
	ran := c.Run()
	var rep report.Report
	if err := json.Unmarshal(out.Bytes(), &rep); err != nil || rep.Schema != report.Schema {
		return nil, errors.Join(fmt.Errorf("the run with seed %d returned no report", s.seed), ran)
	}
	return &rep, cmd.Context().Err()
}

// arguments returns the command line for the other process.
func (s *settings) arguments() []string {
	args := []string{"--json", "--html=", "--seed=" + strconv.FormatUint(s.seed, 10), "--stall=" + s.stall.String(), "--memo=" + strconv.FormatBool(s.memo),
		"--small=" + strconv.FormatBool(s.small)}
	for _, f := range s.ofPlan() {
		if s.scenario == "" || s.given(f.name) {
			args = append(args, "--"+f.name+"="+f.value)
		}
	}
	if s.scenario != "" {
		args = append(args, "--scenario="+s.scenario)
	}
	if s.swarm {
		args = append(args, "--swarm")
	}
	return args
}

// repeat runs the plan several times with consecutive seeds, and shows how much the figures vary. The table and the HTML file describe the
// first run that went wrong, or else the first one. The CSV file has all of them.
func (s *settings) repeat(cmd *cobra.Command) (err error) {
	var failedSeeds []uint64
	defer func() { err = s.withCommands(err, failedSeeds...) }()

	var reports []*report.Report
	one := *s
	for i := 0; i < s.runs && err == nil; i++ {
		one.seed = s.seed + uint64(i)
		var rep *report.Report
		if rep, err = one.child(cmd); rep != nil {
			reports = append(reports, rep)
			s.notef(cmd, "run %d of %d, seed %d: %.1f s, %d promises broken", i+1, s.runs, one.seed, rep.WallSeconds, rep.Violations)
		}
		if rep == nil || !rep.OK() {
			failedSeeds = append(failedSeeds, one.seed)
		}
	}
	if len(reports) == 0 {
		return err
	}
	runs := report.NewRuns(reports)
	shown := reports[max(0, slices.IndexFunc(reports, func(r *report.Report) bool { return !r.OK() }))]
	tables := func(w io.Writer) error { return errors.Join(shown.Table(w), runs.Table(w)) }
	return cmp.Or(errors.Join(err, s.print(cmd, runs, tables), s.files(cmd, shown, reports...)), held(reports...))
}
