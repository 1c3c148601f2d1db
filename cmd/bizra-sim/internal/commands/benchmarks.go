package commands

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sim/measure"
	"github.com/bizra/bizra/sim/report"
)

// errMissed means that a metric is outside its limit.
var errMissed = errors.New("a benchmark missed its target; see the table")

const (
	growthName    = "growth"
	growthRegions = 20 // as many as 100 nodes allow with five voters each
)

func newBenchmarksCommand() *cobra.Command {
	opts := &settings{}
	var known, only []string
	for _, benchmark := range measure.Benchmarks() {
		known = append(known, benchmark.Name)
	}

	known = append(known, growthName)
	cmd := &cobra.Command{
		Use:   "benchmarks",
		Short: "Run the full-size benchmarks",
		Long: `Run the full-size benchmarks and compare each metric with its target.

The suite runs the default scenario, followed by five variants of the turns scenario: unmodified,
for one minute, with 100 turns, with 30,000 nodes, and with increasing node counts. The command
exits with status 1 if any target is missed. Wall time targets assume an idle machine with two CPUs.`,
		Example: `  bizra-sim benchmarks
  bizra-sim benchmarks --only world,growth --json`,
		Args: rejectArguments,
		RunE: func(cmd *cobra.Command, _ []string) error { return opts.runBenchmarks(cmd, known, only) },
	}

	f := cmd.Flags()
	f.Uint64Var(&opts.seed, "seed", 1, "random seed for topology, keys, placement and workload")
	f.BoolVar(&opts.json, "json", false, "output as JSON")
	f.DurationVar(&opts.stall, "stall", stallDefault, "exit if virtual time does not advance for this long")
	f.StringSliceVar(&only, "only", known, "benchmarks to run")
	return cmd
}

func (s *settings) runBenchmarks(cmd *cobra.Command, known, only []string) error {
	for _, name := range only {
		if !slices.Contains(known, name) {
			return usagef("invalid --only %s: must be one of %s", name, strings.Join(known, ", "))
		}
	}

	var list []report.Benchmark
	for _, benchmark := range measure.Benchmarks() {
		if !slices.Contains(only, benchmark.Name) {
			continue
		}

		rep, err := s.runBenchmark(cmd, benchmark.Flags)
		if err == nil && !s.json {
			err = rep.Table(cmd.OutOrStdout())
		}
		if err != nil {
			return err
		}
		list = append(list, report.Measure(benchmark.Name, rep, benchmark.Bounds)...)
	}

	if slices.Contains(only, growthName) {
		growth, err := s.measureGrowth(cmd)
		if err != nil {
			return err
		}
		list = append(list, growth)
	}

	if err := s.print(cmd, list, func(w io.Writer) error { return report.WriteBenchmarks(w, list) }); err != nil {
		return err
	}
	if slices.ContainsFunc(list, func(benchmark report.Benchmark) bool { return !benchmark.Met }) {
		return errMissed
	}
	return nil
}

// measureGrowth compares runs that differ only in the number of nodes.
func (s *settings) measureGrowth(cmd *cobra.Command) (report.Benchmark, error) {
	var reports []*report.Report
	for _, nodes := range []int{100, 300, 1000, 3000, 10_000} {
		rep, err := s.runBenchmark(cmd, fmt.Sprintf("--scenario turns --regions %d --nodes %d", growthRegions, nodes))
		if err != nil {
			return report.Benchmark{}, err
		}
		reports = append(reports, rep)
		s.notef(cmd, "%d nodes: %.2f copies of each certificate per node", nodes, rep.Traffic.CopiesPerNodeCertificate)
	}
	return report.MeasureGrowth(reports), nil
}

func (s *settings) runBenchmark(cmd *cobra.Command, flags string) (*report.Report, error) {
	s.notef(cmd, "bizra-sim %s", flags)
	return s.simulateInChild(cmd, slices.Concat(runFlags(cmd), strings.Fields(flags))...)
}
