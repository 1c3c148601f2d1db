package sim

import (
	"cmp"
	"time"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// Defaults of a [Size].
const (
	NodesDefault        = 10_000
	sizeRateDefault     = 400
	sizeDurationDefault = 5 * time.Second

	// There is a region for every nodesPerRegion nodes, from regionsLeast to regionsMaxDefault. Beyond that, regions
	// grow up to regionNodesMax.
	nodesPerRegion    = 100
	regionsLeast      = 4 // so that one may lie
	regionsMaxDefault = 10
	regionNodesMax    = 1000
)

// Size is the size of a scenario's federation and workload. What is not set is as in the default run.
type Size struct {
	Nodes      int `yaml:"nodes,omitempty"`
	Regions    int `yaml:"regions,omitempty"`
	RegionsMax int `yaml:"regions-max,omitempty"` // limits the default of Regions
	Voters     int `yaml:"voters,omitempty"`      // in each region; default: five, if there are enough nodes

	// Locations is [Plan.Locations]. By default, there is one region in each.
	Locations []string `yaml:"locations,omitempty,flow"`

	Workstations int  `yaml:"workstations,omitempty"`
	Tree         Tree `yaml:"tree,omitempty,flow"`

	Turns    int      `yaml:"turns,omitempty"` // default: all regions work at once
	Rate     int      `yaml:"rate,omitempty"`
	Duration Duration `yaml:"duration,omitempty"`
}

func (s Size) withDefaults() Size {
	s.Nodes = cmp.Or(s.Nodes, NodesDefault)
	if s.Regions == 0 {
		wanted := min(cmp.Or(s.RegionsMax, regionsMaxDefault), max(regionsLeast, s.Nodes/nodesPerRegion))
		wanted = cmp.Or(len(s.Locations), wanted)
		needed := (s.Nodes + regionNodesMax - 1) / regionNodesMax
		s.Regions = max(1, wanted, needed)
	}
	if s.Voters == 0 {
		// An even number of voters tolerates no more crashes than the odd number below it.
		largestOdd := (s.Nodes/s.Regions - 1) | 1
		s.Voters = max(1, min(federation.VotersMax, largestOdd))
	}

	s.Rate = cmp.Or(s.Rate, sizeRateDefault)
	if s.Turns == 0 {
		s.Duration = cmp.Or(s.Duration, Duration(sizeDurationDefault))
	} else {
		s.Duration = cmp.Or(s.Duration, Duration(durationOfTurns(s.Turns)))
	}
	return s
}

// config returns the federation of a size that has its defaults.
func (s Size) config() world.Config {
	return world.Config{Nodes: s.Nodes, Regions: s.Regions, Voters: s.Voters, Workstations: s.Workstations}
}

// workload returns the workload of a size that has its defaults.
func (s Size) workload() Workload {
	return Workload{AtOnce: s.Turns == 0, Turns: s.Turns, Rate: s.Rate, Duration: time.Duration(s.Duration)}
}

// Bytes of memory for the parts of a run, with the least room for garbage. They follow from the peaks of runs
// with 10,000 nodes.
const (
	processBytes     = 160 << 20
	nodeBytes        = 420 << 10
	voterBytes       = 1 << 20   // on top of nodeBytes
	mirrorBytes      = 20 << 10  // for each voter and other region
	busyMirrorBytes  = 100 << 10 // on top of mirrorBytes, if all regions work at once
	workstationBytes = 640 << 10
	entryBytes       = 6 << 10 // for each proof and state that holds it
	cachedBytes      = 1 << 10 // for each certificate and node, in GossipSub's caches
)

// MemoryNeeded estimates the least memory, in bytes, with which a valid plan can run.
func (p Plan) MemoryNeeded() int64 {
	p = p.withDefaults()
	if !p.isTree() {
		return processBytes + p.federationBytes()
	}

	total := int64(processBytes)
	for _, b := range p.layout() {
		if b.alive {
			total += b.plan.federationBytes()
		}
	}
	return total
}

// federationBytes estimates the memory of the plan's one federation.
func (p Plan) federationBytes() int64 {
	cfg := p.Config
	voters := cfg.Regions * cfg.Voters

	// The read replicas of a region share one state, and the voters of all other regions another one.
	states := cfg.Voters + 2
	if cfg.NoMemo {
		states = cfg.ReadReplicasIn(0) + voters
	}

	total := int64(cfg.NodeCount()) * nodeBytes
	total += int64(voters) * (voterBytes + int64(cfg.Regions-1)*mirrorBytes)
	total += int64(cfg.Workstations) * workstationBytes
	total += int64(p.proofCount()) * int64(states) * entryBytes

	// Regions that work concurrently each get one certificate a second, and every node caches all of them.
	// Their mirrors are never idle, either.
	if p.Work.AtOnce {
		certificates := int64(cfg.Regions) * min(int64(p.Work.Duration/time.Second), invariant.CertificatesCached)
		total += int64(cfg.NodeCount()) * certificates * cachedBytes
		total += int64(voters) * int64(cfg.Regions-1) * busyMirrorBytes
	}
	return total
}
