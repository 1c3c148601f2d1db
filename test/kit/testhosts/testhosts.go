// Package testhosts provides libp2p hosts for testing protocols between a region's nodes, either on loopback or in
// memory for tests in virtual time.
package testhosts

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sim/memnet"
)

// Region is region "a" of a federation of one region.
type Region struct {
	Fed   *fsmtest.Federation
	Nodes []*Node         // voters first, then read replicas
	Net   *memnet.Network // nil on real sockets

	newHost func(*pci.PrivateKey) (host.Host, error)
}

// Node is one node.
type Node struct {
	Host   host.Host
	Access *p2p.Access
	Key    *pci.PrivateKey
	Raft   atomic.Pointer[p2p.RaftPeers] // voters, as this node knows them

	// Voters is for a node with a real Raft. If it is set and returns ok, it replaces the voters in Raft.
	Voters atomic.Pointer[func() (ids []peer.ID, ok bool)]
}

// New creates voters that the document lists, and read replicas that are non-voters in Raft. All know each other's
// addresses.
func New(t testing.TB, voters, replicas int) *Region {
	t.Helper()
	return newRegion(t, voters, replicas, func(key *pci.PrivateKey) (host.Host, error) {
		isNode := func(peer.ID) bool { return true }
		return p2p.NewHost(p2p.Config{Key: key, Listen: []string{"/ip4/127.0.0.1/tcp/0"}, IsNode: isNode})
	})
}

// InMemory is like New, but uses no sockets. Call it in a synctest bubble.
func InMemory(t testing.TB, voters, replicas int) *Region {
	t.Helper()
	network := memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return time.Millisecond }})
	r := newRegion(t, voters, replicas, func(key *pci.PrivateKey) (host.Host, error) {
		return network.NewHost(p2p.HostKey(key))
	})

	r.Net = network
	return r
}

// NewHost adds a host to the region's network, until the test ends.
func (r *Region) NewHost(t testing.TB, key *pci.PrivateKey) host.Host {
	t.Helper()
	h, err := r.newHost(key)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	return h
}

func newRegion(t testing.TB, voters, replicas int, newHost func(*pci.PrivateKey) (host.Host, error)) *Region {
	t.Helper()
	r := &Region{Fed: fsmtest.New(1, max(voters, 1), fsmtest.OpenRegistration), newHost: newHost}
	keys := r.Fed.Nodes["a"][:voters]
	for i := range replicas {
		keys = append(keys, fsmtest.Key(fmt.Sprintf("replica-%d", i)))
	}

	var ids []peer.ID
	for _, key := range keys {
		n := &Node{Key: key, Host: r.NewHost(t, key)}
		n.Access = p2p.NewAccess(p2p.AccessConfig{Region: "a", Raft: n.RaftPeers})
		if err := n.Access.SetDocument(r.Fed.Document); err != nil {
			t.Fatal(err)
		}
		r.Nodes = append(r.Nodes, n)
		ids = append(ids, n.ID())
	}

	peers := p2p.NewRaftPeers(ids[:voters], ids[voters:])
	for _, n := range r.Nodes {
		n.Raft.Store(&peers)
		for _, other := range r.Nodes {
			n.Host.Peerstore().AddAddrs(other.ID(), other.Host.Addrs(), peerstore.PermanentAddrTTL)
		}
	}

	return r
}

// RaftPeers returns the voters and read replicas for the node's access rules.
func (n *Node) RaftPeers() (p2p.RaftPeers, bool) {
	peers := n.Raft.Load()
	if peers == nil {
		return p2p.RaftPeers{}, false
	}
	if voters := n.Voters.Load(); voters != nil {
		if ids, ok := (*voters)(); ok {
			return p2p.NewRaftPeers(ids, slices.Collect(maps.Keys(peers.NonVoters))), true
		}
	}
	return *peers, true
}

// ID returns the node's peer ID.
func (n *Node) ID() peer.ID { return n.Host.ID() }

// RaftID returns the node's ID in Raft's configuration.
func (n *Node) RaftID() raft.ServerID { return raft.ServerID(n.Host.ID().String()) }

// VoterIDs returns the region's voters as the first node knows them.
func (r *Region) VoterIDs() []peer.ID {
	return slices.Collect(maps.Keys(r.Nodes[0].Raft.Load().Voters))
}

// Seed adds encoded messages to the corpus of a fuzz test.
func Seed(f *testing.F, messages ...any) {
	f.Helper()
	for _, m := range messages {
		b, err := p2p.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
}
