package sim

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
)

// FaultConfig describes a fault and what it affects.
type FaultConfig struct {
	Kind    string   // one of FaultKinds
	Regions int      // number of affected regions; default: 1
	Share   float64  // or the share of all regions, rounded down, at least 1
	Named   []string // or the regions by name
	// Position chooses consecutive regions instead of random ones: from the first one on for 1, and up to the last one
	// for -1.
	Position int

	// Target is for faults of nodes: leaders, voters, read-replicas or all. The default depends on the kind.
	Target string
	// Nodes is the number of affected nodes in each region. Default: 1.
	Nodes int
	// Part replaces Nodes by a share of the read replicas, rounded down, at least 1.
	Part float64

	Rate  float64       // for faults of links: the share of writes; the default depends on the kind
	Delay time.Duration // the default depends on the kind
	Turn  int           // for repeated faults: affect the n-th node, counted from 1; 0: a random one
	Seed  uint64        // for random choices
}

// Limits of a fault.
const (
	FaultDelayMax = time.Hour
	FaultNodesMax = world.ReadReplicasMax
)

// Targets of node faults.
const (
	Leaders      = "leaders"
	Voters       = "voters"
	ReadReplicas = "read-replicas"
	All          = "all"
)

// lieTrace is what a lie can leave with honest regions.
type lieTrace int

const (
	leavesNothing  lieTrace = iota // it looks like a bad network
	leavesAlarms                   // they refuse its checkpoints, but can prove nothing
	leavesEvidence                 // it signs checkpoints that contradict each other
)

// kind describes a kind of fault.
type kind struct {
	what   string // description
	did    string // for a lie: what the report says that the regions did
	target string // default; empty if the fault does not apply to individual nodes
	delay  time.Duration
	part   float64
	rate   float64
	// noRegions marks a fault that cannot be limited to some regions.
	noRegions bool
	// everywhere makes the fault affect all regions by default.
	everywhere bool
	// outage marks a fault that stops nodes or cuts links, so that there is something to recover from.
	outage bool
	// trace is the most that honest regions can find of a lie.
	trace lieTrace
	// begin starts the fault. It sets [Fault.end] if more must be undone than the rules of the network and crashed
	// nodes.
	begin func(f *Fault, w *testbed) error
}

func kinds() map[string]kind {
	all := map[string]kind{}
	for _, some := range []map[string]kind{
		nodeFaults(), voterFaults(), linkFaults(), diskFaults(), regionFaults(), peerFaults(), dayFaults(),
	} {
		maps.Copy(all, some)
	}
	return all
}

// FaultKinds returns a description of each kind of fault.
func FaultKinds() map[string]string {
	list := map[string]string{}
	for name, k := range kinds() {
		list[name] = k.what
	}
	return list
}

// NewFault creates a fault. It does not begin yet.
func NewFault(cfg FaultConfig) (*Fault, error) {
	defaults, ok := kinds()[cfg.Kind]
	if !ok {
		return nil, fmt.Errorf("unknown fault %q; valid faults are %s",
			cfg.Kind, strings.Join(slices.Sorted(maps.Keys(kinds())), ", "))
	}

	if err := cmp.Or(cfg.checkRanges(), cfg.checkApplies(&defaults)); err != nil {
		return nil, err
	}

	cfg.Target = cmp.Or(cfg.Target, defaults.target)
	cfg.Delay = cmp.Or(cfg.Delay, defaults.delay)
	cfg.Rate = cmp.Or(cfg.Rate, defaults.rate)
	if cfg.Nodes == 0 {
		cfg.Part = cmp.Or(cfg.Part, defaults.part)
	}
	if defaults.everywhere && !cfg.choosesRegions() {
		cfg.Share = 1
	}

	random := rand.New(rand.NewPCG(cfg.Seed, uint64(cfg.Turn))) //nolint:gosec // not a secret
	return &Fault{cfg: cfg, begin: defaults.begin, random: random}, nil
}

func (cfg *FaultConfig) choosesRegions() bool {
	return cfg.Regions != 0 || cfg.Share != 0 || cfg.Position != 0 || len(cfg.Named) > 0
}

func (cfg *FaultConfig) checkRanges() error {
	switch {
	case cfg.Regions < 0 || cfg.Regions > federation.RegionsMax:
		return fmt.Errorf("invalid regions %d: must be between 1 and %d", cfg.Regions, federation.RegionsMax)
	case !isFraction(cfg.Share), !isFraction(cfg.Part), !isFraction(cfg.Rate):
		return errors.New("percentage must be between 0% and 100%")
	case cfg.Nodes < 0 || cfg.Nodes > FaultNodesMax:
		return fmt.Errorf("invalid nodes %d: must be between 1 and %d per region", cfg.Nodes, FaultNodesMax)
	case cfg.Delay.Abs() > FaultDelayMax:
		return fmt.Errorf("invalid delay %v: must be at most %v", cfg.Delay, FaultDelayMax)
	case cfg.Target != "" && !slices.Contains([]string{Leaders, Voters, ReadReplicas, All}, cfg.Target):
		return fmt.Errorf("invalid target %q: must be %s, %s, %s or %s", cfg.Target, Leaders, Voters, ReadReplicas, All)
	}
	return nil
}

// checkApplies refuses a field that the kind would ignore, because the run would then simulate something else.
func (cfg *FaultConfig) checkApplies(k *kind) error {
	takesPart := cmp.Or(cfg.Target, k.target) == ReadReplicas || (k.target == "" && k.part > 0)

	switch {
	case cfg.Target != "" && k.target == "":
		return fmt.Errorf("%s does not apply to individual nodes; remove the target field", cfg.Kind)
	case cfg.Nodes != 0 && k.target == "":
		return fmt.Errorf("%s does not apply to individual nodes; remove the nodes field", cfg.Kind)
	case cfg.Part != 0 && !takesPart:
		return errors.New("nodes can be a percentage only with target: read-replicas")
	case cfg.Rate != 0 && k.rate == 0:
		return fmt.Errorf("%s does not support the rate field", cfg.Kind)
	case cfg.Delay != 0 && k.delay == 0:
		return fmt.Errorf("%s does not support the delay field", cfg.Kind)
	case cfg.choosesRegions() && k.noRegions:
		return fmt.Errorf("%s selects its regions automatically; remove the regions, position and named fields",
			cfg.Kind)
	case len(cfg.Named) > 0 && (cfg.Regions != 0 || cfg.Share != 0 || cfg.Position != 0):
		return errors.New("named can't be combined with regions or position")
	}
	return nil
}

func isFraction(x float64) bool { return x >= 0 && x <= 1 } // false for NaN

// randomFraction returns a random number from 0 to 1. It is safe for concurrent use.
func (f *Fault) randomFraction() float64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.random.Float64()
}

// shouldAffectWrite reports whether the fault affects this write.
func (f *Fault) shouldAffectWrite() bool { return f.randomFraction() < f.cfg.Rate }

// randomDelay returns up to the fault's delay.
func (f *Fault) randomDelay() time.Duration {
	return time.Duration(f.randomFraction() * float64(f.cfg.Delay))
}
