package region

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/check"
)

// realCluster is a region with libp2p on loopback, bolt, Pebble and the real state machine.
type realCluster struct {
	t     *testing.T
	fed   *fsmtest.Federation
	nodes []*realNode
	tune  []func(n *realNode, cfg *Config)

	mu           sync.Mutex
	rejectedRPCs []error
}

type realNode struct {
	id         raft.ServerID
	dataDir    string
	host       host.Host
	access     *p2p.Access
	mu         sync.Mutex
	region     *Region
	stateOpens int
	failure    error
}

func (n *realNode) current() *Region {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.region
}

func openRealState(dir string) (StateMachine, error) {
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

func verifyRealState(_ context.Context, dir string, _ fsm.Progress) (uint64, error) {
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

func newRealCluster(t *testing.T, tune ...func(n *realNode, cfg *Config)) *realCluster {
	t.Helper()
	return newRealClusterIn(t, fsmtest.New(1, 3, fsmtest.OpenRegistration), tune...)
}

func newRealClusterIn(t *testing.T, fed *fsmtest.Federation, tune ...func(n *realNode, cfg *Config)) *realCluster {
	t.Helper()
	c := &realCluster{t: t, fed: fed, tune: tune}
	var hosts []host.Host
	for range 3 {
		hosts = append(hosts, newHost(t))
	}

	ids := exchangeAddrs(hosts...)
	for i, h := range hosts {
		n := &realNode{id: raft.ServerID(ids[i].String()), dataDir: t.TempDir(), host: h, access: accessFor(t, ids...)}
		if err := os.WriteFile(filepath.Join(n.dataDir, BootstrapName), nil, fileMode); err != nil {
			t.Fatal(err)
		}
		c.nodes = append(c.nodes, n)
	}

	var started sync.WaitGroup
	for _, n := range c.nodes {
		r := c.newRegion(n)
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

	c.startElection()
	return c
}

// startElection starts the first election now. Raft checks for a leader at once when its timeout becomes shorter.
func (c *realCluster) startElection() {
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

// newRegion creates a node's Region without starting it.
func (c *realCluster) newRegion(n *realNode) *Region {
	c.t.Helper()
	find := func(id raft.ServerID) (*Region, error) {
		for _, o := range c.nodes {
			if r := o.current(); o.id == id && r != nil {
				return r, nil
			}
		}
		return nil, errors.New("it is down")
	}

	var bootstrapVoters []raft.ServerID
	for _, o := range c.nodes {
		bootstrapVoters = append(bootstrapVoters, o.id)
	}

	cfg := Config{
		DataDir:       n.dataDir,
		Network:       HostNetwork(n.host, n.access),
		InitialVoters: bootstrapVoters,
		Document:      c.fed.Document.Canonical(),
		OpenState: func(dir string) (StateMachine, error) {
			n.stateOpens++
			return openRealState(dir)
		},
		VerifyState: verifyRealState,
		QueryPeer: func(_ context.Context, id raft.ServerID) (Peer, error) {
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

	cfg.setNoopCallbacks()
	cfg.OnFailure = func(err error) { n.mu.Lock(); n.failure = err; n.mu.Unlock() }
	cfg.Hooks.RPCRefused = func(_ raft.ServerID, err error) {
		c.mu.Lock()
		c.rejectedRPCs = append(c.rejectedRPCs, err)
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

// awaitLeader waits for a leader that accepts proofs.
func (c *realCluster) awaitLeader() *realNode {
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

// mustOpenSession commits a proof that opens a session, and returns the receipt.
func (c *realCluster) mustOpenSession(n *realNode, agent *fsmtest.Sender, session string) fsm.Receipt {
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

func (n *realNode) withView(t *testing.T, fn func(v *fsm.View)) {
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

// stopFollower closes a voter that is not the leader, and returns it with the last index of its log.
func (c *realCluster) stopFollower(leader *realNode) (away *realNode, behind uint64) {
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

// mustOpenSessionWithReason commits a proof with its own session and a detached reason.
func (c *realCluster) mustOpenSessionWithReason(n *realNode, agent *fsmtest.Sender, session, reason string) fsm.Receipt {
	c.t.Helper()
	proof, attached := c.signSessionWithReason(agent, session, reason)
	return c.mustAccept(n, proof, attached)
}

// signSessionWithReason signs a proof that opens a session, and returns it with the attachment for its reason.
func (c *realCluster) signSessionWithReason(agent *fsmtest.Sender, session, reason string) (*pci.Envelope, attachment.Attachment) {
	c.t.Helper()
	attached := attachment.Attachment{Salt: [32]byte{1}, Text: reason}
	digest, err := attached.Digest()
	check.NoError(c.t, err)

	agent.NowMillis = time.Now().UnixMilli()
	data := map[string]any{"region": "a", "session": session, "reason": digest.Fields()}
	return agent.Sign("session.open", data, ""), attached
}

// mustAccept commits a proof that must be accepted.
func (c *realCluster) mustAccept(n *realNode, proof *pci.Envelope, attachments ...attachment.Attachment) fsm.Receipt {
	c.t.Helper()
	receipt := c.commitProof(n, proof, attachments...)
	if !receipt.Accepted() {
		c.t.Fatalf("refused: %s", receipt.Message())
	}
	return receipt
}

// commitProof commits a proof with its attachments, and returns its receipt, whether it was accepted or not.
func (c *realCluster) commitProof(n *realNode, proof *pci.Envelope, attachments ...attachment.Attachment) fsm.Receipt {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), check.Patience)
	defer cancel()

	stamp, err := n.current().Stamp(ctx)
	check.NoError(c.t, err)

	var result *fsm.Result
	done := make(chan error, 1)
	command := fsm.EncodeProofs(stamp, [][]byte{proof.Canonical()})
	n.current().Propose(command, []*pci.Envelope{proof}, [][]attachment.Attachment{attachments}, func(r *fsm.Result, err error) {
		result = r
		done <- err
	})
	check.NoError(c.t, <-done)
	return result.Receipts[0]
}

// mustRejectSession commits a proof with an attachment, which must not get a ledger entry.
func (c *realCluster) mustRejectSession(n *realNode, sender *fsmtest.Sender, session, reason string) {
	c.t.Helper()
	proof, attached := c.signSessionWithReason(sender, session, reason)
	if receipt := c.commitProof(n, proof, attached); receipt.HasEntry {
		c.t.Fatalf("the proof of %s got an entry: %s", sender.AgentID, receipt.Message())
	}
}

// checkAttachment waits until a voter has a ledger entry, which must then have exactly one attachment.
func (c *realCluster) checkAttachment(n *realNode, entry int64, want string) {
	c.t.Helper()
	check.Eventually(c.t, check.Patience, "the ledger entry", func() bool { return n.current().Status().Entries > entry })

	got, _, err := n.current().AttachmentsFrom(entry, entry, math.MaxInt64)
	if err != nil || len(got) != 1 || got[0].Attachment.Text != want {
		c.t.Errorf("entry %d has the attachments %v (%v), want only %q", entry, got, err, want)
	}
}

// releaseStaged takes a snapshot, and waits until nothing is staged.
func (c *realCluster) releaseStaged(n *realNode) {
	c.t.Helper()
	r := n.current()
	check.Eventually(c.t, check.Patience, "the release", func() bool {
		r.snapshotDue.Store(true)
		r.maintenanceCh <- struct{}{}
		return !r.attachmentLog.HasStaged()
	})
}

// withLongLog keeps the whole Raft log, and takes no snapshot for its length.
func withLongLog(_ *realNode, cfg *Config) {
	cfg.SnapshotEntries = 1 << 20
	cfg.TrailingEntries = 1 << 20
}

// impostorOf returns a sender with an agent's name and a key that is not registered.
func impostorOf(agent *fsmtest.Sender) *fsmtest.Sender {
	impostor := *agent
	impostor.Key = fsmtest.Key("impostor")
	return &impostor
}

// filesContaining lists the files of a data directory that contain a string, as somebody who reads the disk would find
// it.
func filesContaining(t *testing.T, dataDir, text string) (files []string) {
	t.Helper()
	err := filepath.WalkDir(dataDir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) || err == nil && d.IsDir() {
			return nil
		}

		b, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the file was removed in the meantime
		}
		if bytes.Contains(b, []byte(text)) {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
