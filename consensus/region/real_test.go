package region

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// realRegion is a region with libp2p on loopback, bolt, Pebble and the real state machine.
type realRegion struct {
	t     *testing.T
	fed   *fsmtest.Federation
	nodes []*realNode
	tune  []func(n *realNode, cfg *Config)

	mu      sync.Mutex
	refused []error
}

type realNode struct {
	id      raft.ServerID
	home    string
	host    host.Host
	access  *p2p.Access
	mu      sync.Mutex
	region  *Region
	opened  int
	failure error
}

func (n *realNode) current() *Region {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.region
}

func openReal(dir string) (StateMachine, error) {
	st, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		return nil, err
	}
	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		return nil, errors.Join(err, st.Close())
	}
	return &fsm.Stored{Machine: m, Store: st}, nil
}

func verifyReal(_ context.Context, dir string, _ fsm.Progress) (uint64, error) {
	st, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		return 0, err
	}

	err = fsm.Check(context.Background(), st, fsm.Config{Region: "a"}, func(string, int64, int64) {})
	if err != nil {
		return 0, errors.Join(err, st.Close())
	}

	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		return 0, errors.Join(err, st.Close())
	}

	index, _ := m.AppliedIndex()
	return index, errors.Join(m.Close(), st.Close())
}

// steadyTimeout is Raft's heartbeat timeout in a real region. A shorter one causes elections on a busy machine.
const steadyTimeout = 15 * time.Second

func newReal(t *testing.T, tune ...func(n *realNode, cfg *Config)) *realRegion {
	t.Helper()
	return newRealIn(t, fsmtest.New(1, 3, fsmtest.OpenRegistration), tune...)
}

func newRealIn(t *testing.T, fed *fsmtest.Federation, tune ...func(n *realNode, cfg *Config)) *realRegion {
	t.Helper()
	c := &realRegion{t: t, fed: fed, tune: tune}
	var hosts []host.Host
	for range 3 {
		hosts = append(hosts, newHost(t))
	}

	ids := introduce(hosts...)
	for i, h := range hosts {
		n := &realNode{id: raft.ServerID(ids[i].String()), home: t.TempDir(), host: h, access: accessFor(t, ids...)}
		if err := os.WriteFile(filepath.Join(n.home, BootstrapName), nil, fileMode); err != nil {
			t.Fatal(err)
		}
		c.nodes = append(c.nodes, n)
	}

	var started sync.WaitGroup
	for _, n := range c.nodes {
		r := c.prepare(n)
		started.Add(1)
		go func() {
			defer started.Done()
			if err := r.Start(t.Context()); err != nil {
				t.Error(err)
			}
		}()
	}

	started.Wait()
	t.Cleanup(func() {
		for _, n := range c.nodes {
			if err := n.current().Close(); err != nil {
				t.Error(err)
			}
		}
	})

	if t.Failed() {
		t.FailNow()
	}

	c.elect()
	return c
}

// elect starts the first election now. Raft checks for a leader at once when its timeout becomes shorter.
func (c *realRegion) elect() {
	c.t.Helper()
	last := slices.MaxFunc(c.nodes, func(a, b *realNode) int { return cmp.Compare(a.id, b.id) }) // the first one has the shortest timeout already
	rf := last.current().raft.Load()
	times := rf.ReloadableConfig()
	shorter := times
	shorter.HeartbeatTimeout -= time.Millisecond
	if err := errors.Join(rf.ReloadConfig(shorter), rf.ReloadConfig(times)); err != nil {
		c.t.Fatal(err)
	}
}

func (c *realRegion) prepare(n *realNode) *Region {
	c.t.Helper()
	find := func(id raft.ServerID) (*Region, error) {
		for _, o := range c.nodes {
			if r := o.current(); o.id == id && r != nil {
				return r, nil
			}
		}
		return nil, errors.New("it is down")
	}

	var founders []raft.ServerID
	for _, o := range c.nodes {
		founders = append(founders, o.id)
	}

	cfg := Config{
		DataDir:       n.home,
		Network:       HostNetwork(n.host, n.access),
		InitialVoters: founders,
		Document:      c.fed.Document.Canonical(),
		OpenState: func(dir string) (StateMachine, error) {
			n.opened++
			return openReal(dir)
		},
		VerifyState: verifyReal,
		AskPeer: func(_ context.Context, id raft.ServerID) (Peer, error) {
			o, err := find(id)
			if err != nil {
				return Peer{}, err
			}
			return Peer{Phase: o.Phase(), ClockMillis: time.Now().UnixMilli(), DiskLow: true}, nil
		},
		SnapshotEntries:  30,
		TrailingEntries:  5,
		SealInterval:     50 * time.Millisecond,
		PhaseInterval:    20 * time.Millisecond,
		HeartbeatTimeout: steadyTimeout,
		ElectionTimeout:  steadyTimeout,
		LeaseTimeout:     steadyTimeout - time.Second,
	}

	cfg.ignoreEvents()
	cfg.OnFailure = func(err error) { n.mu.Lock(); n.failure = err; n.mu.Unlock() }
	cfg.Hooks.RPCRefused = func(_ raft.ServerID, err error) {
		c.mu.Lock()
		c.refused = append(c.refused, err)
		c.mu.Unlock()
	}

	for _, tune := range c.tune {
		tune(n, &cfg)
	}

	r, err := New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}

	n.mu.Lock()
	n.region = r
	n.mu.Unlock()
	return r
}

// leader waits for a leader that accepts proofs.
func (c *realRegion) leader() *realNode {
	c.t.Helper()
	var found *realNode
	check.Eventually(c.t, check.Patience, "a leader that takes proofs", func() bool {
		for _, n := range c.nodes {
			r := n.current()
			if r == nil || !r.IsLeader() {
				continue
			}

			ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
			_, err := r.Stamp(ctx)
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

// submit commits a proof that opens a session, and returns the receipt.
func (c *realRegion) submit(n *realNode, agent *fsmtest.Sender, session string) fsm.Receipt {
	c.t.Helper()
	agent.NowMillis = time.Now().UnixMilli()
	env := agent.Sign("session.open", map[string]any{"region": "a", "session": session}, "")
	if err := env.Verify(); err != nil {
		c.t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(context.Background(), check.Patience)
	defer cancel()

	receipts, err := propose(ctx, n.current(), env.Canonical())
	if err != nil {
		c.t.Fatal(err)
	}
	if !receipts[0].Accepted() {
		c.t.Fatalf("refused: %v %s", receipts[0].Code, receipts[0].Message())
	}
	return receipts[0]
}

func (n *realNode) view(t *testing.T, fn func(v *fsm.View)) {
	t.Helper()
	err := n.current().ReadStale(func(s StateMachine) error {
		v, err := s.View()
		if err != nil {
			return err
		}
		fn(v)
		return v.Close()
	})
	if err != nil {
		t.Fatal(err)
	}
}

// takeDown closes a voter that is not the leader, and returns it with the last index of its log.
func (c *realRegion) takeDown(leader *realNode) (away *realNode, behind uint64) {
	c.t.Helper()
	for _, n := range c.nodes {
		if n != leader {
			away = n
		}
	}
	if err := away.current().Close(); err != nil {
		c.t.Fatal(err)
	}
	return away, away.current().Status().LastIndex
}

func TestRealRegion(t *testing.T) {
	check.E2E(t)

	c := newReal(t)
	agent := c.fed.Agent("agent-1", time.Now().UnixMilli())
	l := c.leader()
	receipts := []fsm.Receipt{c.submit(l, agent, "s-first")}

	// One voter is down for so long that it needs a snapshot.
	away, behind := c.takeDown(l)
	for i := 0; l.current().Status().SnapshotIndex <= behind+2*maxAppendEntries; i++ { // the leader may have read one message of entries before it cut its log
		receipts = append(receipts, c.submit(l, agent, fmt.Sprintf("s-%d", i)))
		if i > 2000 {
			t.Fatal("no snapshot")
		}
	}
	before := away.opened
	if err := c.prepare(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	caughtUp := func(n *realNode) func() bool {
		return func() bool { return n.current().Status().Entries >= l.current().Status().Entries }
	}
	check.Eventually(t, check.Patience, "the snapshot to be installed", caughtUp(away))
	if away.opened < before+2 {
		t.Error("no snapshot was installed: the test does not test")
	}

	// That voter becomes the leader, and proofs are still committed.
	if err := l.current().LeadershipTransfer(t.Context(), away.id); err != nil {
		t.Fatal(err)
	}
	if now := c.leader(); now != away {
		t.Errorf("%s leads, not the one asked for", now.id)
	}
	receipts = append(receipts, c.submit(away, agent, "s-last"))
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to hold the same", func() bool {
			return n.current().Status().Entries == away.current().Status().Entries
		})
		n.view(t, func(v *fsm.View) {
			for _, r := range receipts {
				again, err := v.Receipt(r.Digest)
				if err != nil || again.Index != r.Index {
					t.Errorf("%s: receipt of entry %d: %v, index %d", n.id, r.Index, err, again.Index)
				}
			}
		})

		if n.failure != nil {
			t.Errorf("%s stopped: %v", n.id, n.failure)
		}
	}
	if len(c.refused) > 0 {
		t.Errorf("RPCs of voters were refused: %v", c.refused)
	}
	seen := int64(0)
	err := away.current().Read(t.Context(), func(s StateMachine) error { seen = s.Size(); return nil })
	if err != nil || seen == 0 {
		t.Errorf("a linearizable read: %d entries, %v", seen, err)
	}
}

// Only the leader can commit commands of attestation.
func TestRealRegionAttests(t *testing.T) {
	check.E2E(t)

	c := newReal(t)
	l := c.leader()
	c.submit(l, c.fed.Agent("agent-1", time.Now().UnixMilli()), "s-first")
	var seal *entry.Seal
	var err error
	check.Eventually(t, check.Patience, "a seal", func() bool {
		l.view(t, func(v *fsm.View) { seal, err = v.SealAt(0) })
		return err == nil
	})
	for _, n := range c.nodes {
		if n != l {
			if _, err := n.current().Attest(t.Context(), c.fed.Certify(seal)); !errors.Is(err, ErrNotLeader) {
				t.Errorf("%s, which does not lead: %v", n.id, err)
			}
		}
	}

	if _, err := l.current().Attest(t.Context(), fsm.EncodeSeal()); err == nil {
		t.Error("a seal was taken for an attestation")
	}

	for _, repeated := range []bool{false, true} {
		if res, err := l.current().Attest(t.Context(), c.fed.Certify(seal)); err != nil || !res.Accepted() || res.Repeated != repeated {
			t.Fatalf("Attest = %+v, %v; want it accepted, and repeated only the second time", res, err)
		}
	}

	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to have the certificate", func() (ok bool) {
			n.view(t, func(v *fsm.View) {
				certified, err := v.Attestation().Certified()
				ok = err == nil && certified == 1
			})
			return ok
		})
	}
}

// Attest must return when its context ends, even if the command cannot be committed.
func TestRealRegionAttestsNoLongerThanAsked(t *testing.T) {
	check.E2E(t)

	cuts := newCuts()
	c := newReal(t, func(_ *realNode, cfg *Config) { cfg.Network = &cutNetwork{cfg.Network, cuts} })
	l := c.leader()
	for _, n := range c.nodes {
		if n != l {
			cuts.set(l.id, n.id, true)
			cuts.set(n.id, l.id, true)
		}
	}
	defer cuts.heal()

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()

	if _, err := l.current().Attest(ctx, fsm.EncodeVote("b", 1, nil, nil)); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("after the context ended: %v", err)
	}
}

// Strangers and members must be refused, without an effect on the region.
func TestRealRegionRefusesOthers(t *testing.T) {
	check.E2E(t)

	c := newReal(t)
	l := c.leader()
	stranger := newHost(t)
	var ids []peer.ID
	for _, n := range c.nodes {
		stranger.Peerstore().AddAddrs(n.host.ID(), n.host.Addrs(), time.Hour)
		ids = append(ids, n.host.ID())
	}

	trans := newTestTransport(transportConfig{
		Network: HostNetwork(stranger, accessFor(t, ids...)),
		Admit:   func(raft.ServerID, any) error { return nil },
	})
	defer trans.Close()

	term := l.current().Status().Term
	name := stranger.ID().String()
	for _, as := range []string{name, string(l.id)} {
		h := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(as), Addr: []byte(as)}
		var resp raft.RequestVoteResponse
		for _, n := range c.nodes {
			if err := trans.RequestVote(n.id, raft.ServerAddress(n.id), &raft.RequestVoteRequest{RPCHeader: h, Term: term + 100, LastLogIndex: 1 << 40}, &resp); err == nil {
				t.Errorf("a stranger was answered as %s: %+v", as, resp)
			}
		}
	}

	if got := l.current().Status().Term; got != term {
		t.Errorf("a stranger has moved the term from %d to %d", term, got)
	}
	c.submit(l, c.fed.Agent("agent-1", time.Now().UnixMilli()), "s-1")
}
