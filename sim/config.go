package sim

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/memnet"
)

// Limits.
const (
	RegionsMax = federation.RegionsMax
	VotersMax  = federation.VotersMax
	MembersMax = 2000 // in one region

	laptopsMax = 100_000
)

// Default one-way latencies.
const (
	near = time.Millisecond      // inside a region
	far  = 50 * time.Millisecond // between two regions

	laptopLatency = 15 * time.Millisecond
)

// keptDays is how long nodes keep entries if [Config.prunes] is set.
const keptDays = 2

// Config configures a [World].
type Config struct {
	Regions int // default: 4. They are named a, b, c and so on, or r000, r001 and so on if there are more than 26.
	Voters  int // in each region; default: 3
	Members int // other nodes in each region; default: 0
	// Nodes is the total number of nodes. If it is set, the regions share the nodes that do not vote, and Members is
	// ignored.
	Nodes int

	// Laptops is the number of laptops that have joined the first region.
	Laptops int

	// StartWindow spreads the start of the members over this time. Default: they all start at the same instant.
	StartWindow time.Duration

	// Seed determines the federation's keys, and with them which nodes connect to each other.
	Seed uint64

	// Latency returns the one-way latency between two regions, or inside one. Default: 50 ms and 1 ms.
	Latency func(from, to string) time.Duration
	// Change modifies the federation document, in which agents may register themselves. May be nil.
	Change func(*federation.Document)
	// Dir is an empty directory for the nodes' small files. Required.
	Dir string
	// NoMemo makes every node compute everything itself. Otherwise nodes share the results of identical computations:
	// parsed entries, checked signatures and certificates, and copies of ledgers.
	NoMemo bool
	// Tap is called for every write to the network. It must be quick and must not keep the data. May be nil.
	Tap func(from, to peer.ID, proto protocol.ID, data []byte)

	Logger *slog.Logger // of the nodes; default: none

	// configure changes the configuration of a node that starts. May be nil.
	configure func(*Node, *node.Config)
	// prunes makes nodes prune their ledgers as days pass. It needs ownLedgers.
	prunes bool
	// ownLedgers makes each node execute all entries itself. Nodes still share other results.
	ownLedgers bool
	// times changes the Raft settings of the region at a position. May be nil.
	times func(region int, raft *region.Config)
	// started is called for each node that [World.Start] has started. May be nil.
	started func()
	// publishing is called before a node publishes an attestation message. May be nil.
	publishing func(n *Node, t attest.Topic)
	// behind is how far all wall clocks are behind at the start.
	behind time.Duration
}

// withDefaults returns the configuration with the default in each unset field.
func (c Config) withDefaults() Config {
	c.Regions = cmp.Or(c.Regions, 4)
	c.Voters = cmp.Or(c.Voters, 3)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.times == nil {
		c.times = func(int, *region.Config) {}
	}
	if c.Latency == nil {
		c.Latency = func(from, to string) time.Duration {
			if from == to {
				return near
			}
			return far
		}
	}

	if c.Change == nil {
		c.Change = func(*federation.Document) {}
	}
	if c.started == nil {
		c.started = func() {}
	}
	if c.publishing == nil {
		c.publishing = func(*Node, attest.Topic) {}
	}
	return c
}

// validateRegions returns an error if the number of regions is out of range.
func (c Config) validateRegions() error {
	if c.Regions < 1 || c.Regions > RegionsMax {
		return fmt.Errorf("sim: Regions is %d, want 1 to %d", c.Regions, RegionsMax)
	}
	return nil
}

func (c Config) validate() error {
	if c.Dir == "" {
		return errors.New("sim: Dir is missing: set it to an empty directory")
	}
	if err := c.validateRegions(); err != nil {
		return err
	}

	switch {
	case c.Voters < 1 || c.Voters > VotersMax || c.Voters%2 == 0:
		return fmt.Errorf("a region is bootstrapped with 1, 3 or 5 voters, not %d", c.Voters)
	case c.StartWindow < 0 || c.StartWindow > time.Hour:
		return fmt.Errorf("sim: StartWindow is %v, want 0 to 1h", c.StartWindow)
	case c.Laptops < 0 || c.Laptops > laptopsMax:
		return fmt.Errorf("sim: Laptops is %d, want 0 to %d", c.Laptops, laptopsMax)
	case c.Members < 0 || c.Members > MembersMax:
		return fmt.Errorf("sim: Members is %d, want 0 to %d", c.Members, MembersMax)
	case c.Nodes != 0 && (c.Nodes < c.Regions*c.Voters || c.Nodes > c.Regions*(c.Voters+MembersMax)):
		return fmt.Errorf("%d × %d voters and their members are %d to %d nodes, not %d: change --nodes, "+
			"--regions or --voters",
			c.Regions, c.Voters, c.Regions*c.Voters, c.Regions*(c.Voters+MembersMax), c.Nodes)
	}
	return nil
}

// members returns the number of nodes in a region that do not vote.
func (c Config) members(region int) int {
	if c.Nodes == 0 {
		return c.Members
	}
	rest := c.Nodes - c.Regions*c.Voters
	n := rest / c.Regions
	if region < rest%c.Regions {
		n++
	}
	return n
}

// startsAfter returns when a node first starts. Voters start at once, and members in waves.
func (c Config) startsAfter(n *Node) time.Duration {
	if n.Votes {
		return 0
	}

	const waves = 8
	wave := 1 + n.Index%waves
	return c.StartWindow * time.Duration(wave) / waves
}

// nodes returns the total number of nodes.
func (c Config) nodes() int {
	return cmp.Or(c.Nodes, c.Regions*(c.Voters+c.Members))
}

// federation returns the keys and the first document.
func (c Config) federation(change ...func(*federation.Document)) *fsmtest.Federation {
	changes := []func(*federation.Document){fsmtest.OpenRegistration, fsmtest.Lenient, setAddresses}
	changes = append(changes, change...)
	return fsmtest.NewSeeded(c.keyLabel(""), c.Regions, c.Voters, changes...)
}

// Key returns the key with a label. It depends only on the label and the seed.
func (c Config) Key(label string) *pci.PrivateKey { return fsmtest.Key(c.keyLabel(label)) }

func (c Config) keyLabel(label string) string { return fmt.Sprintf("seed-%d-%s", c.Seed, label) }

func setAddresses(d *federation.Document) {
	for r := range d.Regions {
		for i := range d.Regions[r].Voters {
			v := &d.Regions[r].Voters[i]
			v.Addresses = []string{memnet.Address(v.NodeKey[:])}
		}
	}
}
