package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/testhosts"
)

const startMillis = 1_700_000_000_000

// fakeRegion is the Raft of one node, as a queue sees it. All nodes share the leader.
type fakeRegion struct {
	self        raft.ServerID
	servers     []raft.Server
	leader      *atomic.Pointer[raft.ServerID]
	knownLeader atomic.Pointer[raft.ServerID] // result of LeaderID, if set

	mu          sync.Mutex
	proposed    [][]*pci.Envelope                           // proofs of each log entry
	documents   [][]byte                                    // adopted documents
	stampHook   func(ctx context.Context) error             // called by Stamp, if set
	proposeHook func(ctx context.Context, call int) error   // called before the receipts are made, if set
	apply       func(command []byte) ([]fsm.Receipt, error) // makes the receipts, if set
	attachments []attachment.Attachment                     // of all proposed proofs
	diskErr     error                                       // returned by CheckDiskSpace
}

func (r *fakeRegion) IsLeader() bool { return *r.leader.Load() == r.self }

func (r *fakeRegion) LeaderID() raft.ServerID {
	if id := r.knownLeader.Load(); id != nil {
		return *id
	}
	return *r.leader.Load()
}

func (r *fakeRegion) Configuration() raft.Configuration {
	return raft.Configuration{Servers: r.servers}
}

func (r *fakeRegion) Stamp(ctx context.Context) (int64, error) {
	r.mu.Lock()
	hook := r.stampHook
	r.mu.Unlock()
	if hook != nil {
		if err := hook(ctx); err != nil {
			return 0, err
		}
	}
	return startMillis, nil
}

func (r *fakeRegion) CheckDiskSpace() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.diskErr
}

// AppliedFrom returns the current time, as if applying took no time.
func (r *fakeRegion) AppliedFrom([]byte) time.Time { return time.Now() }

// Propose handles commands in the order of its calls, like Raft's log.
func (r *fakeRegion) Propose(command []byte, decoded []*pci.Envelope, attachments [][]attachment.Attachment, done func(*fsm.Result, error)) {
	var c struct {
		_        struct{} `cbor:",toarray"`
		Kind     uint8
		Stamp    int64
		Proofs   [][]byte
		Document []byte
	}

	err := cbor.Unmarshal(command[1:], &c)
	if err == nil && !slices.EqualFunc(c.Proofs, decoded, func(b []byte, e *pci.Envelope) bool { return string(b) == string(e.Canonical()) }) {
		err = errors.New("the envelopes handed on are not those of the command")
	}

	r.mu.Lock()
	r.proposed = append(r.proposed, decoded)
	r.attachments = append(r.attachments, slices.Concat(attachments...)...)
	if c.Document != nil {
		r.documents = append(r.documents, c.Document)
	}

	call := len(r.proposed)
	hook := r.proposeHook
	apply := r.apply
	r.mu.Unlock()
	go func() {
		if err == nil && hook != nil {
			err = hook(context.Background(), call)
		}

		result := &fsm.Result{}
		switch {
		case err != nil:
		case apply != nil:
			result.Receipts, err = apply(command)
		default:
			for i, e := range decoded {
				result.Receipts = append(result.Receipts, fsm.Receipt{
					Digest:     e.Digest(),
					EnvelopeID: e.EnvelopeID,
					Region:     "a",
					HasEntry:   true,
					Index:      int64(i),
				})
			}
		}

		done(result, err)
	}()
}

func (r *fakeRegion) proposedEntries() [][]*pci.Envelope {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.proposed)
}

func (r *fakeRegion) setProposeHook(hook func(ctx context.Context, call int) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.proposeHook = hook
}

// newSingleVoterRegion returns a region whose only voter is this node.
func newSingleVoterRegion() *fakeRegion {
	self := raft.ServerID("self")
	r := &fakeRegion{self: self, leader: &atomic.Pointer[raft.ServerID]{}}
	r.leader.Store(&self)
	return r
}

// newLeaderQueue returns a queue without a host, for a leader.
func newLeaderQueue(r Region, cfg Config) *Queue {
	cfg.Region = func() Region { return r }
	if cfg.Committed == nil {
		cfg.Committed = func(int, time.Duration) {}
	}
	if cfg.Overloaded == nil {
		cfg.Overloaded = func(int) {}
	}
	if cfg.Analyzer == nil {
		cfg.Analyzer = &fakeAnalyzer{}
	}
	return newQueue(cfg)
}

// testCluster is a region in which each node has a queue. The voters share a fake Raft.
type testCluster struct {
	*testhosts.Region
	leader   atomic.Pointer[raft.ServerID]
	regions  []*fakeRegion
	queues   []*Queue
	counters []*nodeCounters // by node
	agent    *fsmtest.Sender
}

// nodeCounters counts what a node has done.
type nodeCounters struct {
	verified     atomic.Int64 // decoded proofs
	callsStarted atomic.Int64 // calls to other nodes that have begun
	callsEnded   atomic.Int64 // those that have ended
}

// instrument makes the queue update the counters. Call it before the queue serves requests.
func (n *nodeCounters) instrument(q *Queue) {
	verify, call := q.verifyBatch, q.sendRequest
	q.verifyBatch = func(envelopes []*pci.Envelope) []error {
		n.verified.Add(int64(len(envelopes)))
		return verify(envelopes)
	}
	q.sendRequest = func(to peer.ID, request *submitRequest) (*submitResponse, error) {
		n.callsStarted.Add(1)
		defer n.callsEnded.Add(1)
		return call(to, request)
	}
}

// newTestCluster creates a region in memory. Call it in a synctest bubble.
func newTestCluster(t testing.TB, voters, readReplicas int, tune func(*Config)) *testCluster {
	t.Helper()
	return newTestClusterOn(t, testhosts.InMemory(t, voters, readReplicas), tune)
}

func newTestClusterOn(t testing.TB, hosts *testhosts.Region, tune func(*Config)) *testCluster {
	t.Helper()
	c, voters := &testCluster{Region: hosts}, len(hosts.VoterIDs())
	c.agent = c.Fed.Agent("agent-1", startMillis)
	none := raft.ServerID("")
	c.leader.Store(&none)
	var servers []raft.Server
	for _, n := range c.Nodes[:voters] {
		servers = append(servers, raft.Server{Suffrage: raft.Voter, ID: n.RaftID()})
	}

	for i, n := range c.Nodes {
		cfg := Config{
			Host:           n.Host,
			Access:         n.Access,
			Voters:         c.VoterIDs,
			Region:         func() Region { return nil },
			Committed:      func(int, time.Duration) {},
			Overloaded:     func(int) {},
			Analyzer:       &fakeAnalyzer{},
			Screen:         screenByName,
			retryTimeout:   30 * time.Second,
			attemptTimeout: 30 * time.Second,
			retryBase:      5 * time.Millisecond,
		}
		if i < voters {
			r := &fakeRegion{self: n.RaftID(), servers: servers, leader: &c.leader}
			c.regions = append(c.regions, r)
			cfg.Region = func() Region { return r }
		}

		if tune != nil {
			tune(&cfg)
		}

		q, n := newQueue(cfg), &nodeCounters{}
		n.instrument(q)
		q.startServer()
		t.Cleanup(func() { _ = q.Close() })
		c.queues, c.counters = append(c.queues, q), append(c.counters, n)
	}

	return c
}

func (c *testCluster) setLeader(i int) {
	id := c.Nodes[i].RaftID()
	c.leader.Store(&id)
}

// newProofs returns signed proofs in their encoded form.
func (c *testCluster) newProofs(n int) [][]byte { return signProofs(c.agent, n) }

func signProofs(agent *fsmtest.Sender, n int) [][]byte {
	raw := make([][]byte, n)
	for i := range raw {
		raw[i] = agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s"}, "").Canonical()
	}
	return raw
}

// newProofsOfAgent returns proofs of an agent with this ID.
func newProofsOfAgent(id string, n int) [][]byte {
	return signProofs(fsmtest.New(1, 1, fsmtest.OpenRegistration).Agent(id, startMillis), n)
}

// withBadSignature changes a proof so that its signature is invalid.
func withBadSignature(raw []byte) []byte {
	return bytes.Replace(raw, []byte(`"ihsan_score":1.0`), []byte(`"ihsan_score":0.98`), 1)
}

func digestOf(t *testing.T, raw []byte) [32]byte {
	t.Helper()
	e, err := pci.Inspect(raw)
	if err != nil {
		t.Fatal(err)
	}
	return e.Digest()
}

// mustNotMatch fails the test if err matches any of kinds.
func mustNotMatch(t *testing.T, err error, kinds ...error) {
	t.Helper()
	for _, k := range kinds {
		if errors.Is(err, k) {
			t.Fatalf("error %v is %v", err, k)
		}
	}
}

// completedResponse returns a response in which all parts of the request have completed.
func completedResponse(request *submitRequest, outcomes []Result) *submitResponse {
	return &submitResponse{Outcomes: toWire(outcomes), Parts: make([]partResult, len(request.Parts))}
}

// resultCodes returns the code of each rejection or receipt.
func resultCodes(outcomes []Result) []pci.Code {
	var cs []pci.Code
	for _, o := range outcomes {
		if o.Reject != nil {
			cs = append(cs, o.Reject.Code)
		} else {
			cs = append(cs, o.Receipt.Code)
		}
	}
	return cs
}

// sendForFailure sends a request from node 1 to node 0, and returns the failure in the response, or nil.
func sendForFailure(t *testing.T, c *testCluster, request *submitRequest) *wireFailure {
	t.Helper()
	var response submitResponse
	if err := p2p.CallLimit(t.Context(), c.Nodes[1].Host, c.Nodes[0].ID(), p2p.ProtocolSubmit, submitResponseBytesMax, request, &response); err != nil {
		t.Fatal(err)
	}
	return response.Failure
}

// connectOnly disconnects a node from all others but one.
func (c *testCluster) connectOnly(t *testing.T, node, to int) {
	t.Helper()
	host := c.Nodes[node].Host
	for _, p := range host.Network().Peers() {
		if err := host.Network().ClosePeer(p); err != nil {
			t.Fatal(err)
		}
	}
	if err := host.Connect(t.Context(), peer.AddrInfo{ID: c.Nodes[to].ID()}); err != nil {
		t.Fatal(err)
	}
}

// connectClient returns a client with a new key that is connected to a node.
func (c *testCluster) connectClient(t *testing.T, key string, node int) host.Host {
	client := c.NewHost(t, fsmtest.Key(key))
	to := c.Nodes[node].Host
	if err := client.Connect(t.Context(), peer.AddrInfo{ID: to.ID(), Addrs: to.Addrs()}); err != nil {
		t.Fatal(err)
	}
	return client
}

// newOpenRegistrationCluster returns a region with open registration, in which every key is a client.
func newOpenRegistrationCluster(t *testing.T) *testCluster {
	hosts := testhosts.InMemory(t, 3, 1)
	anybody := func(peer.ID) bool { return true }

	c := newTestClusterOn(t, hosts, func(cfg *Config) {
		cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: "a", Raft: hosts.Nodes[0].RaftPeers, Client: anybody})
		if err := cfg.Access.SetDocument(hosts.Fed.Document); err != nil {
			t.Fatal(err)
		}
	})
	c.setLeader(0)
	return c
}

// setLeaderWithStateMachine makes a node the leader, and gives it a real state machine.
func (c *testCluster) setLeaderWithStateMachine(t *testing.T, leader int) {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}

	var mu sync.Mutex
	index := uint64(0)
	apply := func(command []byte) ([]fsm.Receipt, error) {
		mu.Lock()
		defer mu.Unlock()
		index++
		results, err := m.Apply([]fsm.Command{{Index: index, Term: 1, Data: command}})
		if err != nil {
			return nil, err
		}
		return results[0].Receipts, nil
	}
	if _, err := apply(fsm.EncodeGenesis(startMillis, c.Fed.Document.Canonical())); err != nil {
		t.Fatal(err)
	}

	c.regions[leader].apply = apply
	c.setLeader(leader)
}

// signSessionSteps signs a chain of n steps of a session in advance. Each has an input of the given size.
func signSessionSteps(agent *fsmtest.Sender, id string, n, inputBytes int) (raw [][]byte) {
	e := agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": id}, "")
	for i := range n {
		raw = append(raw, e.Canonical())
		data := fsmtest.Transition(id, []string{"active", "suspended", "resumed"}[i%3], "input", strings.Repeat("x", inputBytes))
		e = agent.Sign(action.SessionTransition, data, fmt.Sprintf("%x", e.Digest()))
	}
	return raw
}

// entrySizes returns the number of proofs in each log entry so far.
func (r *fakeRegion) entrySizes() (sizes []int) {
	for _, entry := range r.proposedEntries() {
		sizes = append(sizes, len(entry))
	}
	return sizes
}

// discardingRegion is a region that does not store what was proposed.
type discardingRegion struct{ *fakeRegion }

func (discardingRegion) Propose(_ []byte, decoded []*pci.Envelope, _ [][]attachment.Attachment, done func(*fsm.Result, error)) {
	go done(&fsm.Result{Receipts: make([]fsm.Receipt, len(decoded))}, nil)
}
