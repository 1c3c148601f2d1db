package voters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// liveNode is a node with a real Raft, a real state machine and everything in this package.
type liveNode struct {
	*testhosts.Node
	t             *testing.T
	fed           *fsmtest.Federation
	dataDir       string
	region        *region.Region
	statusClient  *StatusClient
	queue         *submit.Queue
	comparer      *CheckpointComparer
	withheld      *CheckpointComparer
	voters        *Voters
	started       atomic.Bool // Raft may call applied
	ready         atomic.Bool // Raft has started
	diverged      atomic.Pointer[Divergence]
	shouldDiverge atomic.Bool // its state machine computes different results
	closers       []func() error
}

func newLiveNode(t *testing.T, net *testhosts.Region, n *testhosts.Node) *liveNode {
	t.Helper()
	l := &liveNode{Node: n, t: t, fed: net.Fed, dataDir: t.TempDir()}
	mustSucceed := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}

	var err error
	quiet := slog.New(slog.DiscardHandler)
	var bootstrapVoters []raft.ServerID
	for _, v := range net.Fed.Document.Regions[0].Voters {
		id := p2p.PeerID(v.NodeKey)
		bootstrapVoters = append(bootstrapVoters, raft.ServerID(id.String()))
	}

	l.statusClient = &StatusClient{Host: n.Host, Region: "a", OnStatus: func(peer.ID, *NodeStatus) {}}
	l.region, err = region.New(region.Config{
		DataDir:       l.dataDir,
		Network:       region.HostNetwork(n.Host, n.Access),
		InitialVoters: bootstrapVoters,
		Document:      net.Fed.Document.Canonical(),
		OpenState:     l.openState,
		VerifyState:   func(context.Context, string, fsm.Progress) (uint64, error) { return 0, nil },
		QueryPeer:     l.statusClient.Peer,
		WallClock:     time.Now,
		KnownVoter:    func(raft.ServerID) bool { return false },
		MayVote:       func(context.Context, uint64) (region.LogPosition, error) { return region.LogPosition{}, nil },
		DescribePeer:  func(id raft.ServerID) string { return string(id) },
		OnFailure:     func(error) {},
		OnApplied:     l.onApplied,
		Logger:        quiet,
		Hooks: region.Hooks{
			RPCRefused: func(raft.ServerID, error) {},
			Leading:    func(bool) {},
			LogSynced:  func(time.Duration) {},
			Awaited:    func(int64) {},
			Snapshot:   func(time.Duration, error) {},
		},
		HeartbeatTimeout: 400 * time.Millisecond,
		ElectionTimeout:  400 * time.Millisecond,
		LeaseTimeout:     300 * time.Millisecond,
		CommitTimeout:    20 * time.Millisecond,
		SealInterval:     100 * time.Millisecond,
		PhaseInterval:    50 * time.Millisecond,
	})

	mustSucceed(err)
	voters := func() ([]peer.ID, bool) {
		ids := RaftVoters(l.region.Configuration())
		return ids, len(ids) > 0
	}
	n.Voters.Store(&voters)
	serveStatus(t, n, StatusConfig{Raft: l.region.Status, Read: l.readStale})
	compare := ComparerConfig{
		Self:           n.ID(),
		Voters:         func() []peer.ID { return RaftVoters(l.region.Configuration()) },
		Read:           l.readStale,
		GetCheckpoints: l.statusClient.Checkpoints,
		OnDiverged:     func(d *Divergence) { l.diverged.Store(d) },
		OnAgreed:       func(int64) {},
		Logger:         quiet,
	}

	l.comparer = NewCheckpointComparer(compare)
	compare.Read, compare.GetCheckpoints = WithheldReader(l.readStale), l.statusClient.Withheld
	l.withheld = NewCheckpointComparer(compare)
	keys := KeySender{
		Host:          n.Host,
		Region:        "a",
		Read:          LinearizableReader(l.region),
		Keys:          keysOf(net.Fed, "a"),
		Configuration: l.region.Configuration,
	}

	l.voters = New(Config{
		Region:      l.region,
		Read:        LinearizableReader(l.region),
		ReadStale:   l.readStale,
		GetStatus:   l.statusClient.Status,
		SendKeys:    keys.SendKeys,
		OnAddresses: func(peer.ID, []string) {},
		Logger:      quiet,
		interval:    100 * time.Millisecond,
		retryMin:    200 * time.Millisecond,
	})

	l.queue, err = submit.New(submit.Config{
		Host: n.Host, Access: n.Access, Region: func() submit.Region { return l.region }, Voters: net.VoterIDs,
		Committed: func(int, time.Duration) {}, Overloaded: func(int) {},
		Analyzer: struct{ submit.Analyzer }{}, // these tests make no tool calls
		Screen:   func([]*pci.Envelope) (submit.Screening, error) { return submit.Screening{}, fsm.ErrNotFound },
	})
	if err != nil {
		t.Fatal(err)
	}
	l.closers = []func() error{
		l.queue.Close, l.voters.Close, l.region.Close, l.comparer.Close, l.withheld.Close, n.Host.Close,
	}
	t.Cleanup(l.close)
	return l
}

func (l *liveNode) close() {
	for _, c := range l.closers {
		if err := c(); err != nil {
			l.t.Errorf("close: %v", err)
		}
	}
	l.closers = nil
}

func (l *liveNode) openState(string) (region.StateMachine, error) {
	st := store.NewMemory()
	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		return nil, err
	}
	return &divergingMachine{StateMachine: &fsm.Stored{Machine: m, Store: st}, enabled: &l.shouldDiverge}, nil
}

// divergingMachine is a state machine that can add a second to the time of proofs.
type divergingMachine struct {
	region.StateMachine
	enabled *atomic.Bool
}

func (d *divergingMachine) Apply(cmds []fsm.Command) ([]fsm.Result, error) {
	for i := range cmds {
		var c struct {
			_       struct{} `cbor:",toarray"`
			Kind    uint8
			Stamp   int64
			Proofs  [][]byte
			Payload []byte
		}
		if err := cbor.Unmarshal(cmds[i].Data[1:], &c); d.enabled.Load() && err == nil && len(c.Proofs) > 0 {
			cmds[i].Data = fsm.EncodeProofs(c.Stamp+1000, c.Proofs)
		}
	}
	return d.StateMachine.Apply(cmds)
}

func (l *liveNode) start(raft func() error) error {
	l.started.Store(true)
	err := raft()
	l.ready.Store(err == nil)
	return err
}

// staleReader reads what the node has applied. It works without a leader.
func staleReader(r *region.Region) Reader {
	return func(_ context.Context, fn func(StateView) error) error {
		return r.ReadStale(func(sm region.StateMachine) error {
			return fsm.WithView(sm, func(v *fsm.View) error { return fn(v) })
		})
	}
}

func (l *liveNode) readStale(ctx context.Context, fn func(StateView) error) error {
	if !l.ready.Load() {
		return errors.New("there is no state yet")
	}
	return staleReader(l.region)(ctx, fn)
}

// onApplied passes Raft's results to this package, as a node does.
func (l *liveNode) onApplied(_ uint64, r *fsm.Result) {
	if !l.started.Load() {
		return
	}
	if r.Checkpoint != nil {
		l.comparer.Sealed()
	}
	if r.Withheld != nil {
		l.withheld.Sealed()
	}
	if r.VotersChanged {
		l.voters.Changed()
	}
	if r.Transfer != nil {
		l.voters.Transfer(*r.Transfer)
	}
}

// serveKeys lets the node be added as a voter.
func (l *liveNode) serveKeys() {
	l.t.Helper()
	history := RaftNone
	s, err := ServeKeys(l.Host, l.Access, KeysConfig{
		Region:  "a",
		Read:    l.readStale,
		Entries: func() int64 { return 0 },
		Logger:  slog.New(slog.DiscardHandler),
		History: func() (RaftHistory, error) { return history, nil },
		Own:     noKeys,
		Store:   func(RegionKeys) error { return nil },
		StartAsAdded: func(ctx context.Context, senders []raft.ServerID) error {
			history = RaftAdded
			return l.start(func() error { return l.region.StartAsAdded(ctx, senders) })
		},
	})
	if err != nil {
		l.t.Fatal(err)
	}
	l.closers = append([]func() error{s.Close}, l.closers...)
}

func (l *liveNode) mustSubmit(what string, raw ...[]byte) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), check.Patience)
	defer cancel()

	outcomes, err := l.queue.Submit(ctx, raw)
	for err != nil && ctx.Err() == nil { // a leader may not be elected yet
		outcomes, err = l.queue.Submit(ctx, raw)
	}

	if err != nil {
		l.t.Fatalf("%s: %v", what, err)
	}

	for i, o := range outcomes {
		if o.Reject != nil || !o.Receipt.Accepted() || !o.Receipt.HasEntry {
			l.t.Fatalf("%s: proof %d: %+v", what, i, o)
		}
	}
}

// startVoters starts a region on the nodes.
func startVoters(t *testing.T, nodes []*liveNode) {
	t.Helper()
	results := make(chan error, len(nodes))
	for _, l := range nodes {
		if err := os.WriteFile(filepath.Join(l.dataDir, region.BootstrapName), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		go func() { results <- l.start(func() error { return l.region.Start(t.Context()) }) }()
	}

	for range nodes {
		if err := <-results; err != nil {
			t.Fatal(err)
		}
	}
}

// TestRegion_DivergedLeaderStopsWithoutCertificates cuts off all other regions, so that no more checkpoints are
// published. A leader whose state differs from its voters' must still stop, and must not continue to return receipts.
func TestRegion_DivergedLeaderStopsWithoutCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 0)
		var nodes []*liveNode
		for _, n := range net.Nodes {
			nodes = append(nodes, newLiveNode(t, net, n))
		}

		startVoters(t, nodes)
		agent, sent := net.Fed.Agent("agent-1", time.Now().UnixMilli()), 0
		open := func(l *liveNode) {
			sent++
			agent.NowMillis = time.Now().UnixMilli()
			l.mustSubmit("open a session", agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": fmt.Sprintf("s-%d", sent)}, "").Canonical())
		}

		check.Eventually(t, check.Patience, "a voter to withhold a seal", func() (withheld bool) {
			open(nodes[0])
			if err := nodes[0].readStale(t.Context(), func(v StateView) error {
				withheld = v.Withheld() > 0
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			return withheld
		})

		leader := nodes[slices.IndexFunc(nodes, func(l *liveNode) bool { return l.region.IsLeader() })]
		leader.shouldDiverge.Store(true)
		open(leader) // its receipt differs from those of all other voters
		check.Eventually(t, check.Patience, "the leader to stop", func() bool { return leader.diverged.Load() != nil })
		for i, l := range nodes {
			if d := l.diverged.Load(); d != nil && l != leader {
				t.Errorf("voter %d stops, and the leader differs: %v", i, d)
			}
		}
	})
}

// A region of three accepts proofs on every node and agrees on its checkpoints. One voter fails permanently. A new node
// gets the region's keys over the network and replaces it. Leadership can be transferred to a chosen voter.
func TestRegion_ReplacesVoterAndTransfersLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 1)
		var nodes []*liveNode
		for _, n := range net.Nodes {
			nodes = append(nodes, newLiveNode(t, net, n))
		}
		nodes[3].serveKeys()
		startVoters(t, nodes[:3])
		now := time.Now().UnixMilli()
		agent, operator := net.Fed.Agent("agent-1", now), net.Fed.Operator("a", now)
		session := 0
		open := func() []byte {
			session++
			return agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": fmt.Sprintf("s-%d", session)}, "").Canonical()
		}
		for i, l := range nodes {
			var batch [][]byte
			for range 20 {
				batch = append(batch, open())
			}
			l.mustSubmit(fmt.Sprintf("through node %d", i), batch...)
		}
		agree := func(what string, nodes ...*liveNode) {
			t.Helper()
			check.Eventually(t, check.Patience, what, func() bool {
				for _, l := range nodes {
					var last int64
					if err := staleReader(l.region)(t.Context(), func(v StateView) error {
						last = v.CheckpointCount() - 1
						return nil
					}); err != nil {
						t.Fatal(err)
					}
					if n, ok := l.comparer.Agreed(); !ok || n != last {
						return false
					}
				}
				return true
			})

			for i, l := range nodes {
				if d := l.diverged.Load(); d != nil {
					t.Fatalf("node %d: %v", i, d)
				}
			}
		}
		agree("all agree on the latest seal", nodes[:3]...)

		nodes[2].close() // it never returns
		operator.NowMillis = time.Now().UnixMilli()
		nodes[0].mustSubmit("replace", operator.Sign(action.RegionVoter,
			voterChange(action.VoterReplace, nodes[3].Key.Public(), "a-4", "replaces", fmt.Sprintf("%x", nodes[2].Key.Public())), "").Canonical())
		voting := func() string {
			var names []string
			for _, id := range RaftVoters(nodes[0].region.Configuration()) {
				for i, l := range nodes {
					if l.ID() == id {
						names = append(names, fmt.Sprint(i))
					}
				}
			}
			return strings.Join(names, " ")
		}
		check.Eventually(t, check.Patience, "the new node votes", func() bool { return voting() == "0 1 3" })
		agree("the new one agrees as well", nodes[0], nodes[1], nodes[3])

		agent.NowMillis = time.Now().UnixMilli()
		nodes[3].mustSubmit("through the new voter", open())
		operator.NowMillis = time.Now().UnixMilli()
		target := nodes[3].Key.Public()
		nodes[1].mustSubmit("transfer", operator.Sign(action.RegionVoter, voterChange(action.VoterTransfer, target, ""), "").Canonical())
		check.Eventually(t, check.Patience, "the new voter leads", nodes[3].region.IsLeader)
		nodes[1].mustSubmit("after the transfer", open())
		if got := RaftVoters(nodes[3].region.Configuration()); len(got) != 3 {
			t.Errorf("the new voter knows the voters %v, want three", got)
		}
	})
}
