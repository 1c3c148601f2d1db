// Package testnet creates a federation on an in-memory network, for tests in virtual time. It provides hosts, access
// rules and links, but no nodes.
package testnet

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sim/memnet"
)

// Latencies of links inside a region and between regions.
const (
	Near = time.Millisecond
	Far  = 50 * time.Millisecond
)

// Net is a federation and its network.
type Net struct {
	Removed atomic.Pointer[peer.ID] // a non-voter that has left Raft's configuration

	Fed   *fsmtest.Federation
	Net   *memnet.Network
	Nodes map[string][]*Node // by region, voters first
	// Tap receives everything that is written, if it is set.
	Tap func(from, to peer.ID, proto protocol.ID, data []byte)

	regions map[peer.ID]string
}

// Node is a host with its access rules.
type Node struct {
	Region string
	Index  int // in its region
	Voter  bool
	Host   *memnet.Host
	Access *p2p.Access
}

// New creates a federation with regions a, b, c and so on, each with the given numbers of voters and read replicas. It
// panics if the arguments are invalid.
func New(regions, voters, replicas int) *Net {
	network := &Net{
		Fed:     fsmtest.New(regions, voters),
		Nodes:   make(map[string][]*Node),
		regions: make(map[peer.ID]string),
	}
	network.Net = memnet.New(memnet.Config{
		Latency: network.latency,
		Tap: func(from, to peer.ID, proto protocol.ID, data []byte) {
			if network.Tap != nil {
				network.Tap(from, to, proto, data)
			}
		},
	})

	for _, r := range network.Fed.Document.Regions {
		keys := append([]*pci.PrivateKey(nil), network.Fed.Nodes[r.Name]...)
		for i := range replicas {
			keys = append(keys, fsmtest.Key(fmt.Sprintf("%s-replica-%d", r.Name, i)))
		}

		for i, k := range keys {
			network.Nodes[r.Name] = append(network.Nodes[r.Name], &Node{
				Region: r.Name,
				Index:  i,
				Voter:  i < voters,
				Host:   network.NewHost(r.Name, k),
			})
		}

		ids := IDs(network.Nodes[r.Name])
		network.SetRaft(r.Name, func() p2p.RaftPeers {
			peers := p2p.NewRaftPeers(ids[:voters], ids[voters:])
			if removed := network.Removed.Load(); removed != nil {
				delete(peers.NonVoters, *removed)
			}
			return peers
		})
	}

	return network
}

func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("testnet: %v", err))
	}
}

// IDs returns the peer IDs of nodes.
func IDs(nodes []*Node) []peer.ID {
	ids := make([]peer.ID, len(nodes))
	for i, n := range nodes {
		ids[i] = n.Host.ID()
	}
	return ids
}

// NewHost adds a host. The region determines its latencies.
func (n *Net) NewHost(region string, key *pci.PrivateKey) *memnet.Host {
	h, err := n.Net.NewHost(p2p.HostKey(key))
	must(err)
	n.regions[h.ID()] = region
	return h
}

// SetRaft gives the nodes of a region access rules for a Raft configuration.
func (n *Net) SetRaft(region string, raft func() p2p.RaftPeers) {
	for _, x := range n.Nodes[region] {
		access := p2p.NewAccess(p2p.AccessConfig{
			Region: region,
			Logger: DiscardLogger(),
			Raft:   func() (p2p.RaftPeers, bool) { return raft(), true },
		})
		must(access.SetDocument(n.Fed.Document))
		x.Access = access
	}
}

// RegionOf returns the region of a host.
func (n *Net) RegionOf(id peer.ID) string { return n.regions[id] }

func (n *Net) latency(a, b peer.ID) time.Duration {
	if n.regions[a] == n.regions[b] {
		return Near
	}
	return Far
}

// Connect connects two nodes.
func (n *Net) Connect(a, b *Node) {
	must(a.Host.Connect(context.Background(), peer.AddrInfo{ID: b.Host.ID()}))
}

// ConnectAll connects nodes as package p2p does: the voters of a region with each other, each read replica with a voter
// and with the next read replica, and each region's first voter with two nodes of each other region. It skips the nodes
// in leaveOut.
func (n *Net) ConnectAll(leaveOut ...*Node) {
	connect := func(a, b *Node) {
		if !slices.Contains(leaveOut, a) && !slices.Contains(leaveOut, b) {
			n.Connect(a, b)
		}
	}
	for _, nodes := range n.Nodes {
		var voters, replicas []*Node
		for _, x := range nodes {
			switch {
			case slices.Contains(leaveOut, x):
			case x.Voter:
				for _, v := range voters {
					n.Connect(x, v)
				}
				voters = append(voters, x)
			default:
				replicas = append(replicas, x)
			}
		}

		for i, m := range replicas {
			if len(voters) > 0 {
				n.Connect(m, voters[i%len(voters)])
			}
			if next := replicas[(i+1)%len(replicas)]; next != m {
				n.Connect(m, next)
			}
		}

		for region, others := range n.Nodes {
			if region != nodes[0].Region {
				connect(nodes[0], others[1])
				connect(nodes[0], others[2])
			}
		}
	}
}

// SetPartitioned cuts all links between a region and the others, or restores all links. With hangUp, it also closes the
// connections.
func (n *Net) SetPartitioned(region string, cut, hangUp bool) {
	if !cut {
		n.Net.Partition(nil)
		return
	}

	n.Net.Partition(func(from, to peer.ID) bool { return (n.regions[from] == region) != (n.regions[to] == region) })
	for _, x := range n.Nodes[region] {
		for _, other := range x.Host.Network().Peers() {
			if hangUp && n.regions[other] != region {
				_ = x.Host.Network().ClosePeer(other)
			}
		}
	}
}

// Close closes all hosts.
func (n *Net) Close() {
	for _, nodes := range n.Nodes {
		for _, x := range nodes {
			_ = x.Host.Close()
		}
	}
}

// DiscardLogger returns a logger that discards everything.
func DiscardLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

// Advance advances virtual time, and waits until everything that is due has happened.
func Advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}
