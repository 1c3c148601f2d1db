package node

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
)

// The node regularly updates the list of voters for the access rules of package p2p. Raft's own RPCs are checked
// against its configuration.
const (
	peersInterval     = 500 * time.Millisecond
	peersIdleInterval = 10 * time.Second
)

// raftPeers implements p2p.AccessConfig.Raft.
func (n *Node) raftPeers() (p2p.RaftPeers, bool) {
	if p := n.lastRaftPeers.Load(); p != nil {
		return *p, true
	}
	return p2p.RaftPeers{}, false
}

// refreshPeers updates the result of raftPeers. A member may have become a voter.
func (n *Node) refreshPeers() time.Duration {
	n.logWaiting()
	if p, ok := n.readRaftPeers(); ok {
		n.lastRaftPeers.Store(&p)
	}
	if n.region.Load() == nil {
		return peersIdleInterval
	}
	return peersInterval
}

func (n *Node) readRaftPeers() (p2p.RaftPeers, bool) {
	var voters, others []peer.ID
	if r := n.region.Load(); r != nil {
		for _, s := range r.Configuration().Servers {
			id, err := peer.Decode(string(s.ID))
			if err != nil {
				continue // not a bizra node
			}
			if s.Suffrage == raft.Voter {
				voters = append(voters, id)
			} else {
				others = append(others, id)
			}
		}
		// After a restart, Raft may not have a configuration yet, and the document may not list the current voters.
		for _, s := range r.Senders() {
			if id, err := peer.Decode(string(s)); err == nil {
				voters = append(voters, id)
			}
		}
	}
	// Include the voters that the ledger lists. A new voter can become the leader before this node's Raft configuration has it.
	voters = append(voters, n.desiredVoterIDs()...)
	return p2p.NewRaftPeers(voters, others), len(voters) > 0
}

// desiredVoterIDs returns the voters that the ledger lists. There are none before the first entry.
func (n *Node) desiredVoterIDs() (ids []peer.ID) {
	for _, v := range n.desiredVoters() {
		ids = append(ids, p2p.PeerID(v.NodeKey))
	}
	return ids
}

// knownVoter implements region.Config.KnownVoter.
func (n *Node) knownVoter(id raft.ServerID) bool {
	p, err := peer.Decode(string(id))
	return err == nil && slices.Contains(n.desiredVoterIDs(), p)
}

// nearestVoter returns a voter of the region, preferably a connected one, or "" if it knows none.
func (n *Node) nearestVoter() peer.ID {
	if near := n.peers.Region(); len(near) > 0 && n.access.Role(near[0]) == p2p.Voter {
		return near[0]
	}
	return ""
}

// voterPeers returns the other voters of the region that this node knows.
func (n *Node) voterPeers() (ids []peer.ID) {
	if p, ok := n.raftPeers(); ok {
		ids = slices.Collect(maps.Keys(p.Voters))
	} else if own, ok := n.Document().Region(n.home.Identity.Region); ok {
		for _, v := range own.Voters {
			ids = append(ids, p2p.PeerID(v.NodeKey))
		}
	}
	return n.others(ids)
}

// others removes this node from a list.
func (n *Node) others(ids []peer.ID) []peer.ID {
	return slices.DeleteFunc(ids, func(id peer.ID) bool { return id == n.host.ID() })
}

// isClient reports whether a peer may submit proofs over libp2p: a registered agent, an operator, or anyone if registration is open.
func (n *Node) isClient(p peer.ID) bool {
	doc := n.Document()
	if doc == nil {
		return false
	}
	key, err := p2p.NodeKey(p)
	own, ok := doc.Region(n.home.Identity.Region)
	if err != nil || !ok {
		return false
	}
	if own.IsOperator(key) || doc.Constitution.Limits.OpenRegistration {
		return true
	}
	a, err := fsm.Query(n.state, func(v *fsm.View) (*fsm.Agent, error) { return v.AgentByKey(key) })
	return err == nil && a.RevokedMillis == 0 && a.PublicKey == key
}

// otherVoters returns the other voters that the ledger lists. It is available before Raft starts.
func (n *Node) otherVoters() []peer.ID { return n.others(n.desiredVoterIDs()) }
