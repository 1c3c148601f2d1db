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
	scenario, locations    string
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

func (s *settings) addFlags(cmd *cobra.Command) {
	set := cmd.Flags()
	set.SortFlags = false
	s.given = set.Changed

	set.IntVar(&s.nodes, "nodes", sim.NodesDefault, "total number of nodes")
	set.IntVar(&s.regions, "regions", 0, "number of regions (default: one per location, or one per 100 nodes, "+
		"between 4 and 10)")
	set.IntVar(&s.voters, "voters", 0, "voters per region (default 5, if there are enough nodes)")
	set.StringVar(&s.locations, "locations", "", "place the regions in these comma-separated `cities`, such as "+
		"frankfurt,virginia (default: around the world)")
	set.IntVar(&s.rate, "rate", 0, "proofs per virtual second across all regions (default 400)")
	set.DurationVar(&s.duration, "duration", 0, "workload duration in virtual time (default 5s, or as the "+
		"faults require)")

	set.IntVar(&s.faults.Byzantine, "byzantine", 0, "make `N` regions sign conflicting checkpoints after 2 to 3s")
	set.Var(&s.faults.Loss, "loss", "packet loss rate on all links, such as 5%")
	set.IntVar(&s.faults.Crash, "crash", 0, "crash the leaders of `N` regions after 2 to 3s, for 3s")
	set.DurationVar(&s.faults.Partition, "partition", 0, "split the federation in half after 2 to 3s, for this long")

	set.StringVar(&s.scenario, "scenario", sim.ScenarioDefault, "`name` of a built-in scenario, or path to a YAML file")
	set.BoolVar(&s.printScenario, "print-scenario", false, "print the run as a scenario file instead of running it")
	set.Uint64Var(&s.seed, "seed", 1, "random seed for topology, keys, placement, workload and faults")
	set.IntVar(&s.runs, "runs", 1, "number of runs with consecutive seeds, to measure variation")

	set.BoolVarP(&s.verbose, "verbose", "v", false, "print all metrics before the summary")
	set.BoolVar(&s.json, "json", false, "output as JSON")
	set.StringVar(&s.csv, "csv", "", "write metrics to this CSV `file`")
	set.StringVar(&s.html, "html", "bizra-sim.html", "write an HTML report to this `file`; empty to disable")

	advanced := s.advancedFlags()
	advanced.VisitAll(func(flag *pflag.Flag) { flag.Hidden = true })
	set.AddFlagSet(advanced)
}

// advancedFlags returns the flags that --help leaves out. docs/reference/scenarios.md lists them.
func (s *settings) advancedFlags() *pflag.FlagSet {
	set := pflag.NewFlagSet("advanced", pflag.ContinueOnError)
	set.IntVar(&s.turns, "turns", 0, "send proofs to one region at a time, in this many turns")
	set.BoolVar(&s.small, "small", false, "run the small version of the scenario")
	set.BoolVar(&s.swarm, "swarm", false, "simulate a random small federation with random faults")

	set.StringVar(&s.schedule, "schedule", "", "with --scenario twins, run these `words` instead of a random schedule")
	set.DurationVar(&s.searchFor, "for", 0, "with --scenario twins, run consecutive seeds for this long")
	set.BoolVar(&s.shrink, "shrink", true, "with --scenario twins, shrink the first failing schedule of each kind")

	set.StringVar(&s.share, "share", "", "run only share `I/N` of a tree's leaves; I is 0 to N-1")
	set.StringVar(&s.out, "out", "", "write the share's certificates to this `directory`")
	set.StringVar(&s.replay, "replay", "", "replay the shares in this `directory` into the parents of a tree")

	set.BoolVar(&s.memo, "memo", true, "reuse identical computation results across nodes")
	set.Float64Var(&s.memory, "memory", 0, "memory budget in `GiB` (default: available memory)")
	set.StringVar(&s.profile, "profile", "", "write CPU, heap and goroutine profiles to files with this `prefix`")
	set.StringVar(&s.trace, "trace", "", "log every network write to this `file`")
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
		"locations", "byzantine", "loss", "crash", "partition",
	} {
		if s.swarm && s.given(flag) {
			return usagef("--swarm creates a random scenario; remove --%s", flag)
		}
	}
	return nil
}

// check validates the flags and sets defaults that depend on other flags.
func (s *settings) check() error {
	for _, flag := range []struct {
		name        string
		value, most int
	}{
		{"regions", s.regions, federation.RegionsMax},
		{"voters", s.voters, federation.VotersMax},
		{"turns", s.turns, sim.TurnsMax},
		{"rate", s.rate, sim.ProofRateMax},
	} {
		if s.given(flag.name) && (flag.value < 1 || flag.value > flag.most) {
			return usagef("invalid --%s %d: must be between 1 and %d", flag.name, flag.value, flag.most)
		}
	}

	usesShares := s.out != "" || s.replay != ""
	writesAndReplays := s.out != "" && s.replay != ""
	isOneScenarioRun := s.given("scenario") && s.runs == 1

	switch {
	case s.given("schedule") || s.given("for") || s.given("shrink"):
		return usagef("--schedule, --for and --shrink require --scenario twins")
	case s.nodes < 1:
		return usagef("invalid --nodes %d: must be positive", s.nodes)
	case math.IsNaN(s.memory) || s.memory < 0 || s.memory > memoryMax:
		return usagef("invalid --memory %v: must be a number of GiB, such as 8", s.memory)
	case s.faults.Byzantine < 0 || s.faults.Crash < 0 || s.faults.Partition < 0:
		return usagef("--byzantine, --crash and --partition must not be negative")
	case s.duration < 0 || s.duration > sim.DurationMax:
		return usagef("invalid --duration %v: must be between 0 and %v", s.duration, sim.DurationMax)
	case s.runs < 1 || s.runs > runsMax:
		return usagef("invalid --runs %d: must be between 1 and %d", s.runs, runsMax)
	case (s.share == "") != (s.out == ""):
		return usagef("--share and --out must be used together")
	case writesAndReplays, usesShares && !isOneScenarioRun:
		return usagef("--share and --replay require --scenario tree, and can't be combined with each other or --runs")
	case s.trace != "" && s.runs > 1:
		return usagef("--trace records one run; remove --runs")
	case s.stall <= 0:
		return usagef("invalid --stall %v: must be positive", s.stall)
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
