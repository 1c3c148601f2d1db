package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sim"
)

// Defaults and limits of flags.
const (
	nodesDefault  = 10_000
	regionNodes   = 100 // default number of nodes in a region
	regionsLeast  = 4   // default; one region may fail
	regionsMost   = 100 // default
	votersDefault = 5
	runsMax       = 100
	stallDefault  = 5 * time.Minute
)

// settings contains the flags.
type settings struct {
	nodes, regions, voters int
	certificates, rate     int
	duration               time.Duration
	seed                   uint64
	runs                   int
	scenario               string
	share, out, replay     string
	swarm, memo, small     bool
	given                  func(flag string) bool // whether the user has set a flag
	json                   bool
	csv, html              string
	stall                  time.Duration
	profile, trace         string
}

func (s *settings) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	s.given = f.Changed
	f.IntVar(&s.nodes, "nodes", nodesDefault, "total number of nodes")
	f.IntVar(&s.regions, "regions", 0, "number of regions (default: one for every 100 nodes, 4 to 100)")
	f.IntVar(&s.voters, "voters", votersDefault, "voters in each region; the other nodes are members")
	f.IntVar(&s.certificates, "certificates", 20, "number of certificates; regions receive proofs in as many turns")
	f.IntVar(&s.rate, "rate", 100, "proofs per virtual second, in total")
	f.DurationVar(&s.duration, "duration", 0, "virtual time of the workload (default: 1s for each certificate, at most 1m)")
	f.Uint64Var(&s.seed, "seed", 1, "seed for topology, keys, placement, workload and faults")
	f.IntVar(&s.runs, "runs", 1, "number of runs with consecutive seeds, to show how much the figures vary")
	f.StringVar(&s.scenario, "scenario", "", "`name` of a built-in scenario, or a YAML file")
	f.StringVar(&s.share, "share", "", "run only share `I/N` of a tree's leaves; I is 0 to N-1")
	f.StringVar(&s.out, "out", "", "write the certificates of the share to this `directory`")
	f.StringVar(&s.replay, "replay", "", "replay the shares in this `directory` into the parents of a tree")
	f.BoolVar(&s.swarm, "swarm", false, "simulate a random small federation with random faults")
	f.BoolVar(&s.small, "small", false, "run the scenario in its small size")
	f.BoolVar(&s.memo, "memo", true, "compute identical results once for all nodes")
	f.BoolVar(&s.json, "json", false, "print JSON")
	f.StringVar(&s.csv, "csv", "", "write the figures to this `file`")
	f.StringVar(&s.html, "html", "bizra-sim.html", "write a report with plots to this `file`; empty to disable")
	f.StringVar(&s.profile, "profile", "", "write CPU, heap and goroutine profiles to files with this `prefix`")
	f.StringVar(&s.trace, "trace", "", "list every write to the network in this `file`")
	f.DurationVar(&s.stall, "stall", stallDefault, "exit if virtual time does not advance for this long")
}

// check validates the flags and sets defaults that depend on other flags.
func (s *settings) check() error {
	if s.regions == 0 {
		s.regions = min(regionsMost, max(regionsLeast, s.nodes/regionNodes))
	}
	if s.voters == votersDefault && s.nodes < s.regions*s.voters && s.nodes >= s.regions {
		s.voters = max(1, (s.nodes/s.regions-1)|1) // odd
	}
	switch {
	case s.regions < 1 || s.regions > sim.RegionsMax:
		return usagef("--regions %d: it must be 1 to %d", s.regions, sim.RegionsMax)
	case s.voters < 1 || s.voters > sim.VotersMax:
		return usagef("--voters %d: it must be 1 to %d", s.voters, sim.VotersMax)
	case s.scenario == "" && (s.nodes < s.regions*s.voters || s.nodes > s.regions*(s.voters+sim.MembersMax)):
		return usagef("--nodes %d: with %d regions and %d voters in each, it must be %d to %d", s.nodes, s.regions, s.voters, s.regions*s.voters, s.regions*(s.voters+sim.MembersMax))
	case s.certificates < 1 || s.certificates > sim.CertificatesMax:
		return usagef("--certificates %d: it must be 1 to %d", s.certificates, sim.CertificatesMax)
	case s.rate < 1 || s.rate > sim.ProofRateMax:
		return usagef("--rate %d: it must be 1 to %d", s.rate, sim.ProofRateMax)
	case s.duration < 0 || s.duration > sim.DurationMax:
		return usagef("--duration %v: it must be 0 to %v", s.duration, sim.DurationMax)
	case s.runs < 1 || s.runs > runsMax:
		return usagef("--runs %d: it must be 1 to %d", s.runs, runsMax)
	case (s.share == "") != (s.out == ""):
		return usagef("--share and --out need each other")
	case s.out+s.replay != "" && (s.scenario == "" || s.runs > 1 || s.out != "" && s.replay != ""):
		return usagef("use either --share or --replay, with --scenario tree and without --runs")
	case s.trace != "" && s.runs > 1:
		return usagef("--trace records one run; remove --runs")
	case s.stall <= 0:
		return usagef("--stall %v: it must be positive", s.stall)
	}
	return nil
}

// plan returns the plan that the flags describe.
func (s *settings) plan() sim.Plan {
	return sim.Plan{Config: sim.Config{Nodes: s.nodes, Regions: s.regions, Voters: s.voters, Seed: s.seed, NoMemo: !s.memo},
		Work: sim.Workload{Certificates: s.certificates, Rate: s.rate, Duration: s.duration}}
}
