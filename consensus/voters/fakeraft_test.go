package voters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// fakeRaftCluster simulates the membership changes of Raft. A change needs a majority of the new configuration. Without
// it, the change blocks the cluster.
type fakeRaftCluster struct {
	mu           sync.Mutex
	ids          map[string]raft.ServerID // by name
	config       []raft.Server
	leader       raft.ServerID
	down         map[raft.ServerID]bool
	applied      map[raft.ServerID]uint64
	keysReceived map[raft.ServerID]int // number of times that each node got the keys
	desired      []registry.Voter      // current voters in the ledger
	staleDesired []registry.Voter      // an older list that the leader has applied; may be nil
	log          []string              // committed changes
	stuckChange  string                // the change that could not be committed
	downAt       time.Time             // when a node last went down
	transferHook func(to raft.ServerID) error
	addErr       error
	keysErr      error
}

func newFakeRaftCluster(names ...string) *fakeRaftCluster {
	c := &fakeRaftCluster{
		ids:          map[string]raft.ServerID{},
		down:         map[raft.ServerID]bool{},
		applied:      map[raft.ServerID]uint64{},
		keysReceived: map[raft.ServerID]int{},
	}

	for _, name := range allNames() {
		p := p2p.PeerID(voterNamed(name).NodeKey)
		c.ids[name] = raft.ServerID(p.String())
	}

	for _, name := range names {
		c.config = append(c.config, raft.Server{Suffrage: raft.Voter, ID: c.id(name)})
		c.applied[c.id(name)] = 5000
	}

	c.leader = c.config[0].ID
	c.setDesired(names...)
	return c
}

// allNames returns the names of all possible nodes.
func allNames() []string { return []string{"A", "B", "C", "D", "E", "F", "G"} }

func voterNamed(name string) registry.Voter {
	return registry.Voter{
		Name:      name,
		NodeKey:   fsmtest.Key("voters-" + name).Public(),
		Addresses: []string{"/ip4/192.0.2.1/tcp/4001"},
	}
}

func (c *fakeRaftCluster) id(name string) raft.ServerID { return c.ids[name] }

func (c *fakeRaftCluster) name(id raft.ServerID) string {
	for name, other := range c.ids {
		if other == id {
			return name
		}
	}
	return string(id)
}

func (c *fakeRaftCluster) setDesired(names ...string) {
	c.desired = nil
	for _, name := range names {
		c.desired = append(c.desired, voterNamed(name))
	}
}

// describeConfig returns the sorted names of the servers. A question mark follows each non-voter.
func (c *fakeRaftCluster) describeConfig() string {
	var names []string
	for _, s := range c.config {
		name := c.name(s.ID)
		if s.Suffrage != raft.Voter {
			name += "?"
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// commitChange commits a new configuration if a majority of it is up, and otherwise blocks until ctx ends.
func (c *fakeRaftCluster) commitChange(ctx context.Context, description string, to []raft.Server) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	voters, up := 0, 0
	for _, s := range to {
		if s.Suffrage == raft.Voter {
			voters++
			if !c.down[s.ID] {
				up++
			}
		}
	}

	if 2*up <= voters {
		// Nobody can know that a node went down just after it responded.
		if c.stuckChange == "" && time.Since(c.downAt) > 3*time.Second {
			c.stuckChange = description
		}
		c.mu.Unlock()
		<-ctx.Done()
		c.mu.Lock()
		return ctx.Err()
	}

	c.config = to
	c.log = append(c.log, description)
	return nil
}

// fakeRaftNode is one node's view of the cluster.
type fakeRaftNode struct {
	*fakeRaftCluster
	self raft.ServerID
}

func (s fakeRaftNode) ID() raft.ServerID { return s.self }

func (s fakeRaftNode) IsLeader() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leader == s.self
}

func (s fakeRaftNode) Configuration() raft.Configuration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return raft.Configuration{Servers: slices.Clone(s.config)}
}

func (s fakeRaftNode) Status() region.ReplicaStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return region.ReplicaStatus{AppliedIndex: s.applied[s.self]}
}

func (s fakeRaftNode) AddNonvoter(ctx context.Context, id raft.ServerID) error {
	s.mu.Lock()
	to, err := append(slices.Clone(s.config), raft.Server{Suffrage: raft.Nonvoter, ID: id}), s.addErr
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.commitChange(ctx, "add "+s.name(id), to)
}

func (s fakeRaftNode) AddVoter(ctx context.Context, id raft.ServerID) error {
	s.mu.Lock()
	to := slices.Clone(s.config)
	s.mu.Unlock()
	i := slices.IndexFunc(to, func(o raft.Server) bool { return o.ID == id })
	to[i].Suffrage = raft.Voter
	return s.commitChange(ctx, "promote "+s.name(id), to)
}

func (s fakeRaftNode) RemoveServer(ctx context.Context, id raft.ServerID) error {
	s.mu.Lock()
	to := slices.DeleteFunc(slices.Clone(s.config), func(o raft.Server) bool { return o.ID == id })
	s.mu.Unlock()
	return s.commitChange(ctx, "remove "+s.name(id), to)
}

func (s fakeRaftNode) LeadershipTransfer(_ context.Context, to raft.ServerID) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.transferHook != nil {
		if err := s.transferHook(to); err != nil {
			return err
		}
	}

	if s.down[to] {
		return errors.New("it does not answer")
	}

	s.leader = to
	s.log = append(s.log, "lead "+s.name(to))
	return nil
}

// votersView is a state that has only voters.
type votersView struct {
	fakeReplica
	voters []registry.Voter
}

func (v *votersView) Voters() ([]registry.Voter, error)     { return v.voters, nil }
func (*votersView) Document() (*federation.Document, error) { return nil, fsm.ErrNotFound }
func (*votersView) DocumentAt(int64) (*federation.Document, error) {
	return nil, fsm.ErrNotFound
}

func (s fakeRaftNode) read(_ context.Context, fn func(StateView) error) error {
	s.mu.Lock()
	desired := slices.Clone(s.desired)
	s.mu.Unlock()
	return fn(&votersView{voters: desired})
}

func (s fakeRaftNode) readStale(ctx context.Context, fn func(StateView) error) error {
	s.mu.Lock()
	stale := s.staleDesired
	s.mu.Unlock()
	if stale == nil {
		return s.read(ctx, fn)
	}
	return fn(&votersView{voters: stale})
}

func (s fakeRaftNode) getStatus(ctx context.Context, p peer.ID, _ ...int64) (*NodeStatus, error) {
	id := raft.ServerID(p.String())
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.down[id] {
		s.mu.Unlock()
		<-ctx.Done()
		s.mu.Lock()
		return nil, ctx.Err()
	}

	st := &NodeStatus{Region: "a", AppliedIndex: s.applied[id]}
	if s.keysReceived[id] > 0 || slices.ContainsFunc(s.config, func(o raft.Server) bool { return o.ID == id && o.Suffrage == raft.Voter }) {
		st.Role = "Follower"
	}
	return st, nil
}

func (s fakeRaftNode) sendKeys(_ context.Context, node federation.Key) error {
	p := p2p.PeerID(node)
	id := raft.ServerID(p.String())
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keysErr != nil || s.down[id] {
		return errors.Join(s.keysErr, fmt.Errorf("%s is not reached", s.name(id)))
	}
	s.keysReceived[id]++
	return nil
}

func (s fakeRaftNode) votersConfig() Config {
	return Config{
		Region:      s,
		Read:        s.read,
		ReadStale:   s.readStale,
		GetStatus:   s.getStatus,
		SendKeys:    s.sendKeys,
		OnAddresses: func(peer.ID, []string) {},
		Logger:      slog.New(slog.DiscardHandler),
	}
}

// startLoops starts Voters on these nodes.
func (c *fakeRaftCluster) startLoops(t testing.TB, names ...string) map[string]*Voters {
	t.Helper()
	loops := map[string]*Voters{}
	for _, name := range names {
		loops[name] = New(fakeRaftNode{c, c.id(name)}.votersConfig())
	}
	return loops
}

func closeLoops(loops map[string]*Voters) {
	for _, v := range loops {
		v.Close()
	}
}

func (c *fakeRaftCluster) advanceClock(ctx context.Context, d time.Duration) {
	sleep(ctx, d)
	synctest.Wait()
}

func (c *fakeRaftCluster) withLock(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}
