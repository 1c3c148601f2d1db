package p2p

import (
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// PeerStatus is what this node knows about its connection to another one.
type PeerStatus struct {
	ID            string
	Region        string // "" for unauthorized peers
	Role          string // name of a [Role]
	Connected     bool
	Addresses     []string // known addresses, best first
	LatencyMillis float64
	Reason        string // why a wanted peer is not connected, or what is wrong with the connection
	// ReasonHasAddresses is true if Reason names each address that was tried.
	ReasonHasAddresses bool
}

const peersShownMax = 4096

// Peers returns the nodes of this region, on a voter also the voters of other regions, and all connected peers, sorted
// by ID. It returns at most peersShownMax.
func (k *PeerManager) Peers() (list []PeerStatus) {
	ids := slices.Concat(slices.Collect(maps.Keys(k.bootstrap)), k.access.OwnRegion(), k.host.Network().Peers())
	if k.access.Role(k.host.ID()) == Voter {
		for _, voters := range k.access.votersOf(k.access.ForeignRegions()...) {
			ids = append(ids, voters...)
		}
	}

	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if id != k.host.ID() && len(list) < peersShownMax {
			list = append(list, k.Peer(id))
		}
	}

	return list
}

// Connecting reports whether the first attempt to reach a wanted peer has neither succeeded nor failed yet.
func (k *PeerManager) Connecting() bool {
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, s := range k.peers {
		if s.protected && !s.ready() && s.dialFailures == 0 && s.handshakeFailures == 0 {
			return true
		}
	}
	return k.targets == nil
}

// startupTime is how long a voter may need after its handshake until it can serve requests.
const startupTime = 10 * time.Second

// Region returns the nodes of this region that this node can send requests to: connected voters, then other voters,
// then connected read replicas. Each group is in an order that differs between nodes.
//
// It leaves out connected nodes before their first handshake, because they may not have started to serve yet. It
// leaves out voters without a connection while no handshake is done, and while a connected voter may still be starting.
func (k *PeerManager) Region() []peer.ID {
	self := k.network.self()
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.targets == nil {
		return nil
	}

	var up, down, members []peer.ID
	pending := false
	starting := false
	own := k.access.ownRegion()
	isNew := func(s *peerState) bool {
		return s != nil && !s.ready() && s.handshakeFailures == 0 && s.dialFailures == 0
	}
	for _, id := range own.voters {
		switch s := k.peers[id]; {
		case id == self:
		case isNew(s):
			pending = true
		case k.network.connected(id):
			up = append(up, id)
			if s != nil && s.ready() && time.Since(s.handshakeAt) < startupTime {
				starting = true
			}
		default:
			down = append(down, id)
		}
	}

	for _, id := range own.members {
		switch {
		case id == self || !k.network.connected(id):
		case isNew(k.peers[id]):
			pending = true
		default:
			members = append(members, id)
		}
	}

	awaitsFirstHandshake := pending && len(up) == 0
	if awaitsFirstHandshake || starting {
		down = nil
	}
	return slices.Concat(rendezvousOrder(self, up), rendezvousOrder(self, down), rendezvousOrder(self, members))
}

// sourceMembersMax limits the read replicas among the sources. The many read replicas of a voter lack what the voter
// lacks, so they must not take the turns of the other voters.
const sourceMembersMax = 2

// Sources returns the connected nodes of this region to ask for what gossip has lost: voters first, then a few read
// replicas.
func (k *PeerManager) Sources() []peer.ID {
	var voters, members []peer.ID
	for _, id := range k.Region() {
		switch {
		case !k.network.connected(id):
		case k.access.Role(id) == Voter:
			voters = append(voters, id)
		case len(members) < sourceMembersMax:
			members = append(members, id)
		}
	}

	return append(voters, members...)
}

// Peer returns the status of one peer.
func (k *PeerManager) Peer(id peer.ID) PeerStatus {
	st := PeerStatus{
		ID:            id.String(),
		Region:        k.access.RegionOf(id),
		Role:          k.access.Role(id).String(),
		Addresses:     texts(k.addresses(id)),
		Connected:     k.network.connected(id),
		LatencyMillis: float64(k.host.Peerstore().LatencyEWMA(id)) / float64(time.Millisecond),
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	if s, ok := k.peers[id]; ok && st.Connected {
		st.Reason = s.connError
	} else if ok {
		st.Reason = s.dialError
		st.ReasonHasAddresses = s.dialErrorHasAddresses
	}

	return st
}
