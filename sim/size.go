package sim

import (
	"cmp"
	"time"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
)

// The shape of a federation that follows from its number of nodes.
const (
	nodesPerRegion = 100
	regionsLeast   = 4 // so that one may lie
)

// Size is the size of a scenario's federation and workload. A zero has the default of [world.Config] or [Workload].
type Size struct {
	Nodes   int `yaml:"nodes"`
	Regions int `yaml:"regions"`
	Voters  int `yaml:"voters"` // in each region
	// RegionsMax makes Regions and Voters follow from Nodes, unless they are set. There is a region for every 100
	// nodes, from 4 to RegionsMax. Each has five voters if there are enough nodes.
	RegionsMax int `yaml:"regions-max"`

	Workstations int  `yaml:"laptops"`
	Tree         Tree `yaml:"tree"`

	Turns    int      `yaml:"turns"`
	Rounds   int      `yaml:"rounds"` // turns for each region, unless Turns is set
	Rate     int      `yaml:"rate"`
	Duration Duration `yaml:"duration"`
}

// config returns the federation of this size.
func (s Size) config() world.Config {
	cfg := world.Config{Nodes: s.Nodes, Regions: s.Regions, Voters: s.Voters, Workstations: s.Workstations}
	if s.RegionsMax <= 0 {
		return cfg
	}

	if cfg.Regions == 0 {
		wanted := min(s.RegionsMax, max(regionsLeast, s.Nodes/nodesPerRegion))
		const regionNodesMax = 1000 // unless the user asks for fewer regions
		needed := (s.Nodes + regionNodesMax - 1) / regionNodesMax
		cfg.Regions = max(wanted, needed)
	}
	if cfg.Voters == 0 {
		// An even number of voters tolerates no more crashes than the odd number below it.
		largestOdd := (s.Nodes/cfg.Regions - 1) | 1
		cfg.Voters = max(1, min(federation.VotersMax, largestOdd))
	}
	return cfg
}

// workload returns the workload of this size.
func (s Size) workload() Workload {
	regions := s.config().WithDefaults().Regions
	return Workload{Turns: cmp.Or(s.Turns, s.Rounds*regions), Rate: s.Rate, Duration: time.Duration(s.Duration)}
}

// Bytes of memory for the parts of a run, with the least room for garbage. They follow from the peaks of runs
// with 10,000 nodes.
const (
	processBytes = 160 << 20
	nodeBytes    = 452 << 10
	voterBytes   = 1 << 20  // on top of nodeBytes
	mirrorBytes  = 20 << 10 // for each voter and other region
	laptopBytes  = 640 << 10
	entryBytes   = 6 << 10 // for each proof and state that holds it
)

// MemoryNeeded estimates the bytes of memory that a valid plan needs.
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

	// The members of a region share one state, and the voters of all other regions another one.
	states := cfg.Voters + 2
	if cfg.NoMemo {
		states = cfg.ReadReplicasIn(0) + voters
	}

	total := int64(cfg.NodeCount()) * nodeBytes
	total += int64(voters) * (voterBytes + int64(cfg.Regions-1)*mirrorBytes)
	total += int64(cfg.Workstations) * laptopBytes
	total += int64(p.proofs()) * int64(states) * entryBytes
	return total
}
