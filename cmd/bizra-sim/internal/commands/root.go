// Package commands implements the bizra-sim command line: the simulation itself and the scale, benchmarks and scenarios
// subcommands. It parses flags, starts child processes for repeated runs, and prints results. The simulation logic is
// in package sim.
package commands

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/internal/flagvalue"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/sim/twins"
)

// Exit codes.
const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
)

func usagef(format string, args ...any) error { return usage.Errorf(format, args...) }

// errNotHeld means that the simulation was completed but an invariant was broken.
var errNotHeld = errors.New("an invariant was violated; see the report")

// Main runs the command line of this process until it is done or interrupted, and returns the exit code.
func Main(version string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process at once
	return run(ctx, version, os.Args[1:], os.Stdout, os.Stderr)
}

// run executes the command and returns the exit code.
func run(ctx context.Context, version string, args []string, out, errOut io.Writer) int {
	root := newRootCommand(version)
	root.SetArgs(args)
	root.SetOut(out)
	root.SetErr(errOut)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return exitOK
	}
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = errors.New("interrupted")
	}

	fmt.Fprintf(errOut, "bizra-sim: %v\n", err)
	if usage.Is(err) {
		fmt.Fprintf(errOut, "See `%s --help`.\n", cmd.CommandPath())
		return exitUsage
	}
	return exitFailure
}

func newRootCommand(version string) *cobra.Command {
	opts := &settings{}
	root := &cobra.Command{
		Use:     "bizra-sim",
		Version: version,
		Short:   "Simulate an entire federation in one process",
		Long: `Simulate a federation in a single process. The simulator runs real nodes in virtual time. Agents
submit signed proofs to all regions, and 1 in 20 proofs is designed to fail a gate. The report shows
receipt and attestation latency and which invariants held.

Network latency comes from a geographic model. CPU, disk and bandwidth are unlimited, so a run
can't show how much load real nodes can handle.

By default, it simulates 10,000 nodes in 10 regions. Two regions turn Byzantine, and another
region's leader loses power. This takes minutes. It prints a memory estimate before it starts.
A run with a few hundred nodes finishes in seconds.

Use flags to customize the size and faults. --byzantine, --loss, --crash and --partition replace
the default faults, or add to the scenario's faults if you pass --scenario. For a run without faults,
use --crash 0. To inject other faults, export the run with --print-scenario, edit the file, and
pass it to --scenario. See docs/reference/scenarios.md for the file format and advanced flags.

Exit codes: 0 if no invariant was violated; 1 if an invariant was violated or the run failed or was
interrupted; 2 if the arguments are invalid.
Press Ctrl-C to stop and print partial results. Press it again to exit immediately.`,
		Example: `  bizra-sim --nodes 10000                                # the default run
  bizra-sim --nodes 400 --verbose                        # quick run with all metrics
  bizra-sim --nodes 400 --locations frankfurt,paris,london,milan
  bizra-sim --scenario market                            # the Gini coefficient under load
  bizra-sim --nodes 300 --regions 5 --byzantine 1 --loss 2%
  bizra-sim --nodes 400 --crash 3 --partition 10s --runs 5
  bizra-sim --nodes 400 --crash 3 --print-scenario > my.yaml
  bizra-sim --scenario my.yaml --json | jq .timings
  bizra-sim scenarios                                    # list built-in scenarios and faults
  bizra-sim scale --nodes 8e9                            # estimate costs for 8 billion devices`,
		Args: rejectArguments,
		RunE: func(cmd *cobra.Command, _ []string) error { return opts.simulate(cmd) },
	}

	opts.addFlags(root)
	root.AddCommand(newScaleCommand(), newBenchmarksCommand(), newScenariosCommand())
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		return usage.Mark(flagvalue.CleanCommandLine(cmd.Use, cmd.Flags(), args))
	}
	root.SilenceUsage = true
	root.SilenceErrors = true
	root.SetFlagErrorFunc(explainFlagError)
	return root
}

// explainFlagError says what a flag accepts. The parser's own errors quote Go functions.
func explainFlagError(_ *cobra.Command, err error) error {
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return usage.Mark(err)
	}

	flag := invalid.GetFlag()
	accepted := map[string]string{
		"bool":     "true or false",
		"duration": "a duration, such as 90s or 5m",
		"float64":  "a number",
		"int":      "an integer",
		"int64":    "an integer",
		"uint64":   "a non-negative integer",
	}[flag.Value.Type()]
	if accepted == "" {
		return usagef("invalid --%s: %w", flag.Name, invalid.Unwrap())
	}
	return usagef("invalid --%s %s: must be %s", flag.Name, invalid.GetValue(), accepted)
}

func rejectArguments(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) == 0:
		return nil
	case cmd.HasSubCommands():
		return usagef("unknown command %q", args[0])
	}
	return usagef("unexpected argument %q", args[0])
}

// simulate runs the simulation that the flags describe, and shows the report.
func (s *settings) simulate(cmd *cobra.Command) error {
	if s.scenario == twins.ScenarioName {
		return s.runTwins(cmd)
	}

	if err := s.check(); err != nil {
		return err
	}
	if s.printScenario {
		return s.writeScenario(cmd.OutOrStdout())
	}
	if s.runs > 1 {
		return s.runRepeatedly(cmd)
	}

	rep, err := s.simulateInProcess(cmd)
	if rep == nil {
		return err
	}

	printErr := s.print(cmd, rep, s.textWriter(rep))
	filesErr := s.writeFiles(cmd, rep, rep)
	err = cmp.Or(errors.Join(err, printErr, filesErr), checkInvariantsHeld(rep))
	return s.withRepeatCommands(err, s.seed)
}

// checkInvariantsHeld returns errNotHeld unless every run was completed without a violation.
func checkInvariantsHeld(reports ...*report.Report) error {
	if !report.NewRuns(reports).OK() {
		return errNotHeld
	}
	return nil
}

// textWriter returns the function that writes a report for the terminal.
func (s *settings) textWriter(rep *report.Report) func(io.Writer) error {
	if s.verbose {
		return rep.Table
	}
	return rep.Brief
}

// print writes a result as JSON or with its table function.
func (s *settings) print(cmd *cobra.Command, result any, table func(io.Writer) error) error {
	if !s.json {
		return table(cmd.OutOrStdout())
	}
	enc := json.NewEncoder(cmd.OutOrStdout())
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(result)
}

// notef reports progress between runs, unless the output is JSON.
func (s *settings) notef(cmd *cobra.Command, format string, args ...any) {
	if !s.json {
		fmt.Fprintf(cmd.ErrOrStderr(), format+"\n", args...)
	}
}

// writeFiles writes the requested files. The HTML file describes one run, the CSV file all of them.
func (s *settings) writeFiles(cmd *cobra.Command, rep *report.Report, all ...*report.Report) error {
	outputs := []struct {
		path  string
		write func(io.Writer) error
	}{
		{s.csv, func(w io.Writer) error { return report.CSV(w, all...) }},
		{s.html, rep.HTML},
	}

	for _, f := range outputs {
		if f.path == "" {
			continue
		}
		if err := report.WriteFile(f.path, f.write); err != nil {
			return err
		}
		if !s.json {
			fmt.Fprintf(cmd.OutOrStdout(), "%-12s%s\n", "written", f.path)
		}
	}
	return nil
}
