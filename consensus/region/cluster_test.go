package region

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

// cluster is a group of Regions in one process, connected by a memNet.
type cluster struct {
	t     *testing.T
	net   *memNet
	ids   []raft.ServerID
	nodes map[raft.ServerID]*node
	tune  func(id raft.ServerID, cfg *Config)
}

// node is one server of a cluster. Its data directory and its log survive a restart.
type node struct {
	id           raft.ServerID
	dataDir      string
	log          *fakeLog
	skew         atomic.Int64 // error of its clock, as seen by others, in nanoseconds
	mu           sync.Mutex
	region       *Region
	state        *fakeState
	stateOpens   int // number of received and opened snapshots
	electionsWon int // number of times that it became the leader
}

func newCluster(t *testing.T, size int, tune func(id raft.ServerID, cfg *Config)) *cluster {
	t.Helper()
	c := &cluster{t: t, net: newMemNet(2 * time.Millisecond), nodes: make(map[raft.ServerID]*node), tune: tune}
	for i := range size {
		id := raft.ServerID(fmt.Sprintf("node-%d", i+1))
		c.ids = append(c.ids, id)
		c.nodes[id] = c.newNode(id)
		if err := os.WriteFile(filepath.Join(c.nodes[id].dataDir, BootstrapName), nil, fileMode); err != nil {
			t.Fatal(err)
		}
	}

	return c
}

func (c *cluster) newNode(id raft.ServerID) *node {
	return &node{id: id, dataDir: c.t.TempDir(), log: newFakeLog()}
}

// setNoopCallbacks sets the callbacks that few tests need.
func (c *Config) setNoopCallbacks() {
	c.Logger, c.WallClock = slog.New(slog.DiscardHandler), time.Now
	c.KnownVoter = func(raft.ServerID) bool { return false }
	c.MayVote = func(context.Context, uint64) (LogPosition, error) { return LogPosition{}, nil }
	c.DescribePeer = func(id raft.ServerID) string { return string(id) }
	c.OnFailure, c.OnApplied = func(error) {}, func(uint64, *fsm.Result) {}
	c.Hooks = Hooks{
		RPCRefused: func(raft.ServerID, error) {},
		Leading:    func(bool) {},
		LogSynced:  func(time.Duration) {},
		Awaited:    func(int64) {},
		Snapshot:   func(time.Duration, error) {},
	}
}

// config returns a node's configuration, with a fake state machine, a fake log and the in-memory network.
func (c *cluster) config(n *node) Config {
	cfg := Config{
		DataDir: n.dataDir, Network: &memNode{c.net, n.id}, InitialVoters: c.ids, Document: []byte("document"),
		OpenState: func(dir string) (StateMachine, error) {
			f, err := openFake(dir)
			if err != nil {
				return nil, err
			}
			n.mu.Lock()
			defer n.mu.Unlock()
			n.state = f
			n.stateOpens++
			return f, nil
		},
		VerifyState: verifyFake,
		OpenLog: func(dir string) (LogBacking, error) {
			return n.log, os.MkdirAll(dir, dirMode)
		},
		QueryPeer: func(ctx context.Context, id raft.ServerID) (Peer, error) {
			peer, err := c.reachPeer(ctx, n.id, id)
			if err != nil {
				return Peer{}, err
			}
			return Peer{
				Phase:       peer.current().Phase(),
				ClockMillis: time.Now().Add(time.Duration(peer.skew.Load() - n.skew.Load())).UnixMilli(),
				DiskLow:     true,
			}, nil
		},
	}

	cfg.setNoopCallbacks()
	cfg.Hooks.Leading = func(leading bool) {
		if leading {
			n.mu.Lock()
			n.electionsWon++
			n.mu.Unlock()
		}
	}
	if os.Getenv("REGION_TEST_LOG") != "" {
		cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", string(n.id))
	}
	if c.tune != nil {
		c.tune(n.id, &cfg)
	}
	return cfg
}

// reachPeer waits for the network's latency. It fails if the nodes are disconnected.
func (c *cluster) reachPeer(ctx context.Context, from, to raft.ServerID) (*node, error) {
	select {
	case <-time.After(2 * c.net.latency):
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	peer := c.nodes[to]
	if peer == nil || peer.current() == nil || !c.net.reachable(from, to) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return peer, nil
}

// current returns the node's Region, or nil while it is down.
func (n *node) current() *Region {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.region
}

// fakeState returns the node's current state machine.
func (n *node) fakeState() *fakeState {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state
}

// stateOpenCount returns how often a state was opened: at each start, and for each received snapshot.
func (n *node) stateOpenCount() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stateOpens
}

// termsLed returns how often the node became the leader.
func (n *node) termsLed() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.electionsWon
}

// newRegion creates the node's Region without starting it.
func (c *cluster) newRegion(n *node) *Region {
	c.t.Helper()
	n.log.setPower(true)
	r, err := New(c.config(n))
	if err != nil {
		c.t.Fatal(err)
	}
	n.mu.Lock()
	n.region = r
	n.mu.Unlock()
	return r
}

// start starts all nodes at the same time and waits for them.
func (c *cluster) start() {
	c.t.Helper()
	var wg sync.WaitGroup
	for _, id := range c.ids {
		r := c.newRegion(c.nodes[id])
		wg.Add(1)
		go func() {
			defer wg.Done()
			if err := r.Start(context.Background()); err != nil {
				c.t.Errorf("start %s: %v", id, err)
			}
		}()
	}

	wg.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// stop closes all nodes.
func (c *cluster) stop() {
	c.net.heal()
	for _, n := range c.nodes {
		if r := n.current(); r != nil {
			if err := r.Close(); err != nil {
				c.t.Errorf("close %s: %v", n.id, err)
			}
		}
	}
}

// crash ends a node like a power failure. Unsynced data is lost.
func (c *cluster) crash(n *node) {
	c.net.isolate(n.id, c.ids, true)
	n.log.setPower(false)
	r := n.current()
	r.fail(errors.New("crashed by the test"))
	if err := r.Close(); err != nil {
		c.t.Errorf("crash %s: %v", n.id, err)
	}
	n.mu.Lock()
	n.region = nil
	n.mu.Unlock()
}

// restart reconnects a stopped node, and starts it again.
func (c *cluster) restart(n *node) {
	c.t.Helper()
	c.net.isolate(n.id, c.ids, false)
	if err := c.newRegion(n).Start(context.Background()); err != nil {
		c.t.Fatalf("restart %s: %v", n.id, err)
	}
}

// awaitLeader waits for a leader that accepts proofs.
func (c *cluster) awaitLeader(limit time.Duration) *node {
	c.t.Helper()
	var found *node
	check.Eventually(c.t, limit, "a leader that takes proofs", func() bool {
		for _, n := range c.nodes {
			r := n.current()
			if r == nil || !r.IsLeader() {
				continue
			}

			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			_, err := propose(ctx, r, fmt.Appendf(nil, "probe of %s", n.id))
			cancel()
			if err == nil {
				found = n
				return true
			}
		}
		return false
	})

	return found
}

// others returns all nodes except n.
func (c *cluster) others(n *node) []*node {
	var others []*node
	for _, id := range c.ids {
		if id != n.id {
			others = append(others, c.nodes[id])
		}
	}
	return others
}

// propose commits one proof through this node.
func (n *node) propose(limit time.Duration, proof string) error {
	return n.proposeTo(n.current(), limit, proof)
}

func (n *node) proposeTo(r *Region, limit time.Duration, proof string) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	_, err := propose(ctx, r, []byte(proof))
	return err
}

// propose commits proofs in one log entry.
func propose(ctx context.Context, r *Region, proofs ...[]byte) ([]fsm.Receipt, error) {
	return proposeCommand(ctx, r, func(stamp int64) []byte { return fsm.EncodeProofs(stamp, proofs) })
}

// proposeCommand commits the command that is built for the leader's timestamp, and returns its receipts.
func proposeCommand(ctx context.Context, r *Region, command func(stamp int64) []byte) ([]fsm.Receipt, error) {
	stamp, err := r.Stamp(ctx)
	if err == nil {
		err = r.CheckDiskSpace()
	}
	if err != nil {
		return nil, err
	}

	type outcome struct {
		result *fsm.Result
		err    error
	}
	done := make(chan outcome, 1)
	r.Propose(command(stamp), nil, nil, func(result *fsm.Result, err error) { done <- outcome{result, err} })
	select {
	case o := <-done:
		if o.err != nil {
			return nil, o.err
		}
		return o.result.Receipts, nil
	case <-ctx.Done():
		return nil, UnknownOutcome(context.Cause(ctx))
	}
}

// awaitConvergence waits until all nodes have the same entries, and returns them.
func (c *cluster) awaitConvergence(limit time.Duration) []string {
	c.t.Helper()
	var first []string
	check.Eventually(c.t, limit, "all replicas to hold the same", func() bool {
		first = c.nodes[c.ids[0]].fakeState().entries()
		for _, id := range c.ids[1:] {
			if !slices.Equal(first, c.nodes[id].fakeState().entries()) {
				return false
			}
		}
		return true
	})

	seen := make(map[string]bool)
	for _, e := range first {
		if seen[e] {
			c.t.Fatalf("entry %q was applied twice", e)
		}
		seen[e] = true
	}

	return first
}

// withSmallSnapshots makes snapshots frequent, and the log after them short.
func withSmallSnapshots(_ raft.ServerID, cfg *Config) {
	cfg.SnapshotEntries = 20
	cfg.TrailingEntries = 5
	cfg.SealInterval = 100 * time.Millisecond
}

// proposeUntilSnapshot commits single proofs until a node has taken a snapshot beyond an index.
func (c *cluster) proposeUntilSnapshot(n *node, name string, beyond uint64) {
	c.t.Helper()
	for i := 0; n.current().Status().SnapshotIndex <= beyond; i++ {
		if i > 1000 {
			c.t.Fatalf("no snapshot after %d proofs", i)
		}
		if err := n.propose(time.Second, fmt.Sprintf("%s %d", name, i)); err != nil {
			c.t.Fatal(err)
		}
		<-time.After(10 * time.Millisecond)
	}
}

// proposeInBackground proposes about 200 proofs a second until it is stopped.
func (c *cluster) proposeInBackground(l *node) (stop func()) {
	enough, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; ; i++ {
			select {
			case <-enough:
				return
			case <-time.After(time.Millisecond):
			}
			if err := l.propose(5*time.Second, fmt.Sprintf("stream %d", i)); err != nil {
				c.t.Error(err)
				return
			}
		}
	}()

	return func() { close(enough); <-done }
}
