package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/memnet"
)

// freeBytes is the free space that simulated disks report.
const freeBytes = 1 << 40

// Node is a node of a [World]. It survives crashes and restarts.
type Node struct {
	Region string
	Index  int // in its region
	Votes  bool
	ID     peer.ID

	world *World
	key   *pci.PrivateKey
	dir   string
	disk  *disk
	twin  *twin // that the node belongs to, if it is a copy of a voter

	identity sync.Mutex // guards ID and key for other goroutines than the world's
	replaced bool       // by a machine that is no bootstrap voter

	document *federation.Document // initial document in its home

	host      *memnet.Host // while the node is running
	mount     *mount
	running   atomic.Pointer[node.Node]
	starts    int
	patterns  atomic.Int32                    // that its store has added
	rules     []fsm.StateVersion              // that its program knows at the next start; nil: those of this program
	byzantine atomic.Pointer[ByzantineRegion] // nil for an honest region
	attacker  atomic.Pointer[attacker]        // nil for a node that has never attacked
	gossip    openStreams
	machine   machineState
	fault     atomic.Pointer[Fault] // the active fault that affects this node, or nil
	closing   sync.WaitGroup        // crashed programs that have not ended yet
}

// Name returns the node's region and number, for example a-1.
func (n *Node) Name() string { return fmt.Sprintf("%s-%d", n.Region, n.Index+1) }

// honest reports whether the node has neither lied nor attacked.
func (n *Node) honest() bool { return n.byzantine.Load() == nil && n.attacker.Load() == nil }

// Running returns the running node, or nil.
func (n *Node) Running() *node.Node { return n.running.Load() }

// Start starts a stopped node with the data on its disk.
func (n *Node) Start(ctx context.Context) error {
	if n.Running() != nil {
		return fmt.Errorf("sim: start %s: it is running", n.Name())
	}

	n.closing.Wait()
	n.starts++
	n.mount = &mount{disk: n.disk, prunes: n.world.cfg.prunes}
	env := &nodeEnv{node: n, mount: n.mount}
	var raft region.Config
	n.world.cfg.times(slices.Index(n.world.names, n.Region), &raft)
	raft.OpenLog = func(dir string) (region.LogBacking, error) { // region syncs the folder
		return &raftLog{n.disk.log, env.mount, n}, errors.Join(env.mount.check(), os.MkdirAll(dir, 0o700))
	}
	raft.FreeSpace = func(string) (region.DiskSpace, error) {
		return region.DiskSpace{Bytes: n.machine.free(), Files: math.MaxInt64}, nil
	}
	cfg := node.Config{
		Home:          n.dir,
		Join:          n.joinAddresses(),
		Version:       "sim",
		HTTP:          node.HTTPDisabled,
		API:           api.Config{Open: true}, // simulated operators use any node
		Raft:          raft,
		Env:           env,
		Hooks:         n.world.Auditor.watch(n),
		StateVersions: n.rules,
		Log:           n.world.cfg.Logger,
	}

	if n.twin == nil {
		cfg.Hooks.Publish = func(t attest.Topic) { n.world.cfg.publishing(n, t) }
	}
	cfg.Hooks.Pattern = func() { n.patterns.Add(1) }
	if n.world.cfg.Laptops > 0 {
		cfg.HTTP = node.HTTPInMemory
	}
	if n.world.cfg.prunes {
		cfg.Keep = n.keep()
		cfg.Archive = retention.NoArchive
	}
	if !n.world.cfg.NoMemo {
		cfg.Memo = n.world.memo.functions(env.mount, n.world.sharesLedgers())
	}
	if configure := n.world.cfg.configure; configure != nil {
		configure(n, &cfg)
	}

	up, err := node.Start(ctx, cfg)
	if err != nil {
		return fmt.Errorf("sim: start %s: %w", n.Name(), err)
	}

	n.running.Store(up)
	return nil
}

// Stop closes a running node as an operator would.
func (n *Node) Stop() error {
	n.closing.Wait()
	up := n.running.Swap(nil)
	if up == nil {
		return nil
	}

	err := up.Close()
	n.host = nil
	if err != nil {
		return fmt.Errorf("sim: stop %s: %w", n.Name(), err)
	}
	return nil
}

// Crash ends a running node like a power failure: it sends and writes nothing more, and loses unsynced data.
func (n *Node) Crash() error {
	up := n.running.Swap(nil)
	if up == nil {
		return fmt.Errorf("sim: crash %s: it is not running", n.Name())
	}

	n.mount.disk.mu.Lock()
	n.mount.dead.Store(true)
	n.mount.disk.mu.Unlock()
	err := n.host.Close()
	n.host = nil
	n.closing.Go(func() { _ = up.Close() }) // fails because the disk is gone
	return err
}

// nodeEnv provides a simulated node's environment.
type nodeEnv struct {
	node  *Node
	mount *mount
}

var _ node.Env = (*nodeEnv)(nil)

func (g *nodeEnv) OpenHome(dir string) (*datadir.Home, error) {
	n := g.node
	w := g.node.world
	document := n.document
	if text, err := os.ReadFile(filepath.Join(dir, datadir.FileDocument)); err == nil { //nolint:gosec // a later version, in this world's folder
		if document, err = federation.Parse(text); err != nil {
			return nil, err
		}
	}

	h := &datadir.Home{
		Dir:      dir,
		Identity: datadir.Identity{Version: 1, Name: n.Name(), Region: n.Region, Role: datadir.RoleMember},
		NodeKey:  n.key,
		Document: document,
	}
	if n.Votes && !n.replaced {
		h.Identity.Role = datadir.RoleVoter
		h.Keys = voters.RegionKeys{Log: w.Fed.LogKeys[n.Region], Cosign: w.Fed.Cosign[n.Region]}
	}
	return h, nil
}

func (g *nodeEnv) NewHost(cfg p2p.Config) (host.Host, error) {
	net := g.node.world.net
	if g.node.twin != nil {
		net = g.node.twin.net
	}

	h, err := net.NewHost(p2p.HostKey(cfg.Key))
	if err != nil {
		return nil, err
	}

	ping.NewPingService(h) // libp2p's own hosts have it
	if g.node.world.cfg.Laptops > 0 {
		limits, err := p2p.NewResources()
		if err != nil {
			return nil, errors.Join(err, h.Close())
		}
		h.Limit(limits)
	}

	g.node.host = h
	return &faultyHost{h, g.node}, nil
}

// Registry implements [node.Env]. All nodes share their metrics, which nobody reads.
func (g *nodeEnv) Registry() instrument.Registry { return g.node.world.metrics }

func (g *nodeEnv) OpenStore(dir string, _ pebblestore.Options) (store.Store, error) {
	return g.mount.open(dir)
}

func (g *nodeEnv) RemoveStore(dir string) error  { return g.mount.remove(dir) }
func (g *nodeEnv) Wall() time.Time               { return time.Now().Add(g.node.machine.clockOffset()) }
func (g *nodeEnv) BookPath(*datadir.Home) string { return "" }

// read calls fn with the state of a running node, if it has one.
func (n *Node) read(fn func(*fsm.View) error) error {
	up := n.Running()
	if up == nil {
		return nil
	}

	called := false
	err := up.Read(func(v *fsm.View) error {
		called = true
		return fn(v)
	})
	if !called {
		return nil // the state is being replaced
	}
	return err
}

// start starts those of the nodes that are down.
func start(nodes []*Node) (err error) {
	for _, n := range nodes {
		if n.Running() == nil {
			err = errors.Join(err, n.Start(context.Background()))
		}
	}
	return err
}

// bootstrap marks a voter's disk as that of a bootstrap voter.
func (n *Node) bootstrap() error {
	if !n.Votes {
		return nil
	}
	return os.WriteFile(filepath.Join(n.dir, datadir.FileBootstrap), nil, 0o600)
}

var errNotRunning = errors.New("sim: the node is not running")
