package submit

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/testhosts"
)

const startMillis = 1_700_000_000_000

// fakeRegion is the Raft of one node, as a queue sees it. All nodes share the leader.
type fakeRegion struct {
	self    raft.ServerID
	servers []raft.Server
	leader  *atomic.Pointer[raft.ServerID]
	knows   atomic.Pointer[raft.ServerID] // result of LeaderID, if set

	mu        sync.Mutex
	proposed  [][]*pci.Envelope                           // proofs of each log entry
	documents [][]byte                                    // adopted documents
	stamp     func(ctx context.Context) error             // called by Stamp, if set
	propose   func(ctx context.Context, call int) error   // called before the receipts are made, if set
	apply     func(command []byte) ([]fsm.Receipt, error) // makes the receipts, if set
	texts     []attachment.Attachment                     // stored texts
}

func (r *fakeRegion) IsLeader() bool { return *r.leader.Load() == r.self }

func (r *fakeRegion) LeaderID() raft.ServerID {
	if id := r.knows.Load(); id != nil {
		return *id
	}
	return *r.leader.Load()
}

func (r *fakeRegion) Configuration() raft.Configuration {
	return raft.Configuration{Servers: r.servers}
}

func (r *fakeRegion) Stamp(ctx context.Context) (int64, error) {
	r.mu.Lock()
	hook := r.stamp
	r.mu.Unlock()
	if hook != nil {
		if err := hook(ctx); err != nil {
			return 0, err
		}
	}
	return startMillis, nil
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
	r.texts = append(r.texts, slices.Concat(attachments...)...)
	if c.Document != nil {
		r.documents = append(r.documents, c.Document)
	}

	call := len(r.proposed)
	hook := r.propose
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

func (r *fakeRegion) calls() [][]*pci.Envelope {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.proposed)
}

func (r *fakeRegion) on(hook func(ctx context.Context, call int) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.propose = hook
}

// alone returns a region whose only voter is this node.
func alone() *fakeRegion {
	self := raft.ServerID("self")
	r := &fakeRegion{self: self, leader: &atomic.Pointer[raft.ServerID]{}}
	r.leader.Store(&self)
	return r
}

// queueOver returns a queue without a host, for a leader.
func queueOver(r Region, cfg Config) *Queue {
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

// cast is a region in which each node has a queue. The voters share a fake Raft.
type cast struct {
	*testhosts.Region
	leader  atomic.Pointer[raft.ServerID]
	regions []*fakeRegion
	queues  []*Queue
	counts  []*counts // by node
	agent   *fsmtest.Sender
}

// counts has the numbers of what a node did.
type counts struct {
	verified atomic.Int64 // decoded proofs
	forwards atomic.Int64 // calls to other nodes that have begun
	ended    atomic.Int64 // those that have ended
}

// of makes the queue update the counts. Call it before the queue serves requests.
func (n *counts) of(q *Queue) {
	verify, call := q.verifyBatch, q.sendRequest
	q.verifyBatch = func(envelopes []*pci.Envelope) []error {
		n.verified.Add(int64(len(envelopes)))
		return verify(envelopes)
	}
	q.sendRequest = func(to peer.ID, request *submitRequest) (*submitResponse, error) {
		n.forwards.Add(1)
		defer n.ended.Add(1)
		return call(to, request)
	}
}

// newCast creates a region in memory. Call it in a synctest bubble.
func newCast(t testing.TB, voters, members int, tune func(*Config)) *cast {
	t.Helper()
	return castOn(t, testhosts.InMemory(t, voters, members), tune)
}

func castOn(t testing.TB, hosts *testhosts.Region, tune func(*Config)) *cast {
	t.Helper()
	c, voters := &cast{Region: hosts}, len(hosts.VoterIDs())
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

		q, n := newQueue(cfg), &counts{}
		n.of(q)
		q.startServer()
		t.Cleanup(func() { _ = q.Close() })
		c.queues, c.counts = append(c.queues, q), append(c.counts, n)
	}

	return c
}

func (c *cast) lead(i int) {
	id := c.Nodes[i].RaftID()
	c.leader.Store(&id)
}

// proofs returns signed envelopes as they are sent.
func (c *cast) proofs(n int) [][]byte { return proofsBy(c.agent, n) }

func proofsBy(agent *fsmtest.Sender, n int) [][]byte {
	raw := make([][]byte, n)
	for i := range raw {
		raw[i] = agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s"}, "").Canonical()
	}
	return raw
}

// proofsOf returns proofs of an agent with this ID.
func proofsOf(id string, n int) [][]byte {
	return proofsBy(fsmtest.New(1, 1, fsmtest.OpenRegistration).Agent(id, startMillis), n)
}

// forged changes a proof so that its signature is invalid.
func forged(raw []byte) []byte {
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

func mustNotBe(t *testing.T, err error, kinds ...error) {
	t.Helper()
	for _, k := range kinds {
		if errors.Is(err, k) {
			t.Fatalf("error %v is %v", err, k)
		}
	}
}

// decidedAll returns the response that decides all parts of a request.
func decidedAll(request *submitRequest, outcomes []Result) *submitResponse {
	return &submitResponse{Outcomes: toWire(outcomes), Parts: make([]partResult, len(request.Parts))}
}
