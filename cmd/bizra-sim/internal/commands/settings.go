package commands

import (
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/measure"
)

// Defaults and limits of flags.
const (
	memoryMax    = 1 << 20 // GiB
	runsMax      = 100
	stallDefault = 5 * time.Minute
)

// settings contains the flags.
type settings struct {
	nodes, regions, voters int
	turns, rate            int
	duration               time.Duration
	faults                 sim.CommonFaults
	printScenario          bool
	seed                   uint64
	runs                   int
	scenario               string
	share, out, replay     string
	swarm, memo, small     bool
	given                  func(flag string) bool // whether the user has set a flag
	json, verbose          bool
	memory                 float64 // GiB; 0: what is free
	csv, html              string
	stall                  time.Duration
	profile, trace         string
	schedule               string
	searchFor              time.Duration
	shrink                 bool
}

func (s *settings) flags(cmd *cobra.Command) {
	set := cmd.Flags()
	set.SortFlags = false
	s.given = set.Changed

	set.IntVar(&s.nodes, "nodes", sim.NodesDefault, "total number of nodes")
	set.IntVar(&s.regions, "regions", 0, "number of regions (default: one for every 100 nodes, 4 to 10)")
	set.IntVar(&s.voters, "voters", 0, "voters in each region (default 5, if there are enough nodes)")
	set.IntVar(&s.rate, "rate", 0, "proofs per virtual second, in all regions together (default 400)")
	set.DurationVar(&s.duration, "duration", 0, "virtual time of the workload (default 5s, or what the faults need)")

	set.IntVar(&s.faults.Byzantine, "byzantine", 0, "`N` regions lie: after 2s, each signs two conflicting checkpoints")
	set.Var(&s.faults.Loss, "loss", "lose this share of the packets on all links, such as 5%")
	set.IntVar(&s.faults.Crash, "crash", 0, "the leaders of `N` regions lose power after 2s, for 3s")
	set.DurationVar(&s.faults.Partition, "partition", 0, "after 2s, split the regions into halves for this long")

	set.StringVar(&s.scenario, "scenario", sim.ScenarioDefault, "`name` of a built-in scenario, or a YAML file")
	set.BoolVar(&s.printScenario, "print-scenario", false, "print the run as a scenario file instead of running it")
	set.Uint64Var(&s.seed, "seed", 1, "seed for topology, keys, placement, workload and faults")
	set.IntVar(&s.runs, "runs", 1, "number of runs with consecutive seeds, to show how much the results vary")

	set.BoolVarP(&s.verbose, "verbose", "v", false, "print all metrics before the summary")
	set.BoolVar(&s.json, "json", false, "print JSON")
	set.StringVar(&s.csv, "csv", "", "write the metrics to this `file`")
	set.StringVar(&s.html, "html", "bizra-sim.html", "write a report with plots to this `file`; empty to disable")

	advanced := s.advancedFlags()
	advanced.VisitAll(func(flag *pflag.Flag) { flag.Hidden = true })
	set.AddFlagSet(advanced)
}

// advancedFlags returns the flags that --help leaves out. docs/reference/scenarios.md lists them.
func (s *settings) advancedFlags() *pflag.FlagSet {
	set := pflag.NewFlagSet("advanced", pflag.ContinueOnError)
	set.IntVar(&s.turns, "turns", 0, "regions receive proofs one after the other, in this many turns")
	set.IntVar(&s.turns, "certificates", 0, "short for --scenario turns --turns `N`")
	set.BoolVar(&s.small, "small", false, "run the scenario in its small size")
	set.BoolVar(&s.swarm, "swarm", false, "simulate a random small federation with random faults")

	set.StringVar(&s.schedule, "schedule", "", "with --scenario twins, run these `words` instead of a random schedule")
	set.DurationVar(&s.searchFor, "for", 0, "with --scenario twins, run consecutive seeds for this long")
	set.BoolVar(&s.shrink, "shrink", true, "with --scenario twins, shrink the first failing schedule of each kind")

	set.StringVar(&s.share, "share", "", "run only share `I/N` of a tree's leaves; I is 0 to N-1")
	set.StringVar(&s.out, "out", "", "write the certificates of the share to this `directory`")
	set.StringVar(&s.replay, "replay", "", "replay the shares in this `directory` into the parents of a tree")

	set.BoolVar(&s.memo, "memo", true, "compute identical results once for all nodes")
	set.Float64Var(&s.memory, "memory", 0, "plan with this many `GiB` of memory (default: what is free)")
	set.StringVar(&s.profile, "profile", "", "write CPU, heap and goroutine profiles to files with this `prefix`")
	set.StringVar(&s.trace, "trace", "", "list every write to the network in this `file`")
	set.DurationVar(&s.stall, "stall", stallDefault, "exit if virtual time does not advance for this long")
	return set
}

// hasFaults reports whether the user has given a flag for a fault, even with the value 0.
func (s *settings) hasFaults() bool {
	return slices.ContainsFunc([]string{"byzantine", "loss", "crash", "partition"}, s.given)
}

// checkSwarm refuses the flags that a random plan would ignore.
func (s *settings) checkSwarm() error {
	for _, flag := range []string{
		"scenario", "print-scenario", "small", "nodes", "regions", "voters", "rate", "duration", "turns",
		"certificates", "byzantine", "loss", "crash", "partition",
	} {
		if s.swarm && s.given(flag) {
			return usagef("--swarm creates a random scenario; remove --%s", flag)
		}
	}
	return nil
}

// check validates the flags and sets defaults that depend on other flags.
func (s *settings) check() error {
	if s.given("certificates") && !s.given("scenario") {
		s.scenario = sim.ScenarioTurns
	}

	for _, flag := range []struct {
		name        string
		value, most int
	}{
		{"regions", s.regions, federation.RegionsMax},
		{"voters", s.voters, federation.VotersMax},
		{"turns", s.turns, sim.TurnsMax},
		{"certificates", s.turns, sim.TurnsMax},
		{"rate", s.rate, sim.ProofRateMax},
	} {
		if s.given(flag.name) && (flag.value < 1 || flag.value > flag.most) {
			return usagef("--%s %d: it must be 1 to %d", flag.name, flag.value, flag.most)
		}
	}

	usesShares := s.out != "" || s.replay != ""
	writesAndReplays := s.out != "" && s.replay != ""
	isOneScenarioRun := s.given("scenario") && s.runs == 1

	switch {
	case s.given("schedule") || s.given("for") || s.given("shrink"):
		return usagef("--schedule, --for and --shrink need --scenario twins")
	case s.nodes < 1:
		return usagef("--nodes %d: it must be positive", s.nodes)
	case math.IsNaN(s.memory) || s.memory < 0 || s.memory > memoryMax:
		return usagef("--memory %v: it must be a number of GiB, such as 8", s.memory)
	case s.faults.Byzantine < 0 || s.faults.Crash < 0 || s.faults.Partition < 0:
		return usagef("--byzantine, --crash and --partition must not be negative")
	case s.duration < 0 || s.duration > sim.DurationMax:
		return usagef("--duration %v: it must be 0 to %v", s.duration, sim.DurationMax)
	case s.runs < 1 || s.runs > runsMax:
		return usagef("--runs %d: it must be 1 to %d", s.runs, runsMax)
	case (s.share == "") != (s.out == ""):
		return usagef("--share and --out need each other")
	case writesAndReplays, usesShares && !isOneScenarioRun:
		return usagef("use either --share or --replay, with --scenario tree and without --runs")
	case s.trace != "" && s.runs > 1:
		return usagef("--trace records one run; remove --runs")
	case s.stall <= 0:
		return usagef("--stall %v: it must be positive", s.stall)
	}
	return s.checkSwarm()
}

// freeMemory returns the bytes that the run may use.
func (s *settings) freeMemory() int64 {
	if s.memory > 0 {
		return int64(s.memory * measure.GiB)
	}
	return measure.FreeMemory()
}
