package p2p

import (
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// PeerStatus describes this node's connection to a peer.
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

// Peers returns the status of this region's nodes, the bootstrap peers and all connected peers, sorted by ID. On a
// voter, it includes the voters of other regions. It returns at most peersShownMax.
func (pm *PeerManager) Peers() (list []PeerStatus) {
	ids := slices.Concat(slices.Collect(maps.Keys(pm.bootstrap)), pm.access.OwnRegion(), pm.host.Network().Peers())
	if pm.access.Role(pm.host.ID()) == Voter {
		for _, voters := range pm.access.foreignVotersByRegion(pm.access.ForeignRegions()...) {
			ids = append(ids, voters...)
		}
	}

	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if id != pm.host.ID() && len(list) < peersShownMax {
			list = append(list, pm.Peer(id))
		}
	}

	return list
}

// Connecting reports whether the first attempt to reach any wanted peer is still pending.
func (pm *PeerManager) Connecting() bool {
	pm.mu.Lock()
	defer pm.mu.Unlock()

	for _, s := range pm.peers {
		// Exactly the wanted peers are protected.
		if s.protected && !s.hasHandshake() && s.dialFailures == 0 && s.handshakeFailures == 0 {
			return true
		}
	}
	return pm.targets == nil // the manager has not chosen its peers yet
}

// startupTime is how long a voter may need after its handshake until it can serve requests.
const startupTime = 10 * time.Second

// RegionPeers returns the nodes of this region that this node can send requests to: connected voters, then disconnected
// voters, then connected read replicas. Each group is in an order that differs between nodes, to spread the load.
//
// It omits nodes whose first dial or handshake is pending, because they may not be serving yet. It also omits the
// disconnected voters while this node waits for its first handshake, and while a connected voter may still be starting.
func (pm *PeerManager) RegionPeers() []peer.ID {
	self := pm.network.self()
	pm.mu.Lock()
	defer pm.mu.Unlock()

	if pm.targets == nil {
		return nil
	}

	var connectedVoters, disconnectedVoters, replicas []peer.ID
	hasPendingHandshake := false
	hasStartingVoter := false
	own := pm.access.ownRegionNodes()
	isFirstAttempt := func(id peer.ID) bool {
		s := pm.peers[id]
		if s == nil || s.handshakeFailures > 0 || s.dialFailures > 0 {
			return false
		}

		// The streams of a connection fail before onDisconnect clears its handshake. Their users would otherwise dial a
		// voter that may be silent too, while the peer manager finds one that responds.
		return !s.hasHandshake() || !pm.network.isConnected(id)
	}
	for _, id := range own.voters {
		switch s := pm.peers[id]; {
		case id == self:
		case isFirstAttempt(id):
			hasPendingHandshake = true
		case pm.network.isConnected(id):
			connectedVoters = append(connectedVoters, id)
			if s != nil && s.hasHandshake() && time.Since(s.handshakeAt) < startupTime {
				hasStartingVoter = true
			}
		default:
			disconnectedVoters = append(disconnectedVoters, id)
		}
	}

	for _, id := range own.replicas {
		switch {
		case id == self || !pm.network.isConnected(id):
		case isFirstAttempt(id):
			hasPendingHandshake = true
		default:
			replicas = append(replicas, id)
		}
	}

	awaitsFirstHandshake := hasPendingHandshake && len(connectedVoters) == 0
	if awaitsFirstHandshake || hasStartingVoter {
		disconnectedVoters = nil
	}
	return slices.Concat(
		rendezvousOrder(self, connectedVoters),
		rendezvousOrder(self, disconnectedVoters),
		rendezvousOrder(self, replicas),
	)
}

// sourceReplicasMax limits the read replicas in [PeerManager.Sources]. A voter's many read replicas lack whatever that
// voter lacks, so they must not crowd out the other voters.
const sourceReplicasMax = 2

// Sources returns the connected nodes of this region from which to fetch what gossip has lost: the voters, followed by
// a few read replicas.
func (pm *PeerManager) Sources() []peer.ID {
	var voters, replicas []peer.ID
	for _, id := range pm.RegionPeers() {
		switch {
		case !pm.network.isConnected(id):
		case pm.access.Role(id) == Voter:
			voters = append(voters, id)
		case len(replicas) < sourceReplicasMax:
			replicas = append(replicas, id)
		}
	}

	return append(voters, replicas...)
}

// Peer returns the status of one peer.
func (pm *PeerManager) Peer(id peer.ID) PeerStatus {
	st := PeerStatus{
		ID:            id.String(),
		Region:        pm.access.RegionOf(id),
		Role:          pm.access.Role(id).String(),
		Addresses:     pm.reportedAddresses(id),
		Connected:     pm.network.isConnected(id),
		LatencyMillis: float64(pm.host.Peerstore().LatencyEWMA(id)) / float64(time.Millisecond),
	}

	pm.mu.Lock()
	defer pm.mu.Unlock()

	if s, ok := pm.peers[id]; ok && st.Connected {
		st.Reason = s.connError
	} else if ok {
		st.Reason = s.dialError
		st.ReasonHasAddresses = s.dialErrorHasAddresses
	}

	return st
}
