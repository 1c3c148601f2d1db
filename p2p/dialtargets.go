package p2p

import (
	"cmp"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
)

const (
	replicaPeersMax = 12 // read replicas that a read replica remembers; it also remembers those that are connected

	// A voter connects to two voters of each other region. Above manyRegions regions it connects to one.
	foreignPerRegion  = 2
	manyRegions       = 33
	foreignIfMany     = 1
	standbyRegionsMax = 4 // other regions that a standby voter connects to, with one connection each

	// neighborTTL limits how long a node stays connected to a read replica after it learns of a nearer one. The minimum
	// is half of it.
	neighborTTL = 4 * time.Minute

	// surplusTTL is how long a read replica keeps an unused connection to a second voter. It is longer than
	// startupTime, so the first voter serves by then.
	surplusTTL = 30 * time.Second

	targetsTTL = 5 * time.Second
)

// dialTargets lists the peers that a node may want connections to, whether connected or not.
//
//   - A voter connects to all voters of its region, and to a few of each other region.
//   - A read replica connects to one voter.
//   - Every node connects to the read replica that follows it in ID order. The read replicas form a ring, so they find
//     each other even if no voter is reachable.
type dialTargets struct {
	computedAt    time.Time
	isVoter       bool        // this node is a voter
	isStandby     bool        // see PeerManagerConfig.Standby
	voters        []peer.ID   // other voters of this region, in dial order
	neighbors     []peer.ID   // the neighbor, or empty
	foreignVoters [][]peer.ID // the voters of each other region, in dial order

	// Set if this node remembers as many read replicas as it may: the last one of those that follow it in ID order,
	// and the highest weight of the others.
	isCacheFull   bool
	lastSuccessor peer.ID
	weightMax     uint64
}

// currentTargets returns the targets. It computes them again if they are old or new addresses arrived. The caller holds
// mu.
func (pm *PeerManager) currentTargets(now time.Time) *dialTargets {
	standby := pm.cfg.Standby()
	if last := pm.targets; last != nil {
		hasNewAddresses := pm.targetsStale.Swap(false)
		if !hasNewAddresses && now.Sub(last.computedAt) < targetsTTL && last.isStandby == standby {
			return last
		}
	}

	own := pm.ownVoters()
	self := pm.network.self()
	targets := &dialTargets{computedAt: now, isVoter: slices.Contains(own, self), isStandby: standby}
	targets.neighbors = pm.chooseNeighbor(pm.pruneAndListReplicas(targets), now)
	targets.voters = rendezvousOrder(self, slices.DeleteFunc(slices.Clone(own), func(p peer.ID) bool {
		return p == self
	}))
	if targets.isVoter {
		regions := pm.access.ForeignRegions()
		if standby && len(regions) > standbyRegionsMax {
			// Each node picks other regions, so that each region is reached by some standby of every other one.
			regions = rendezvousOrder(self, regions)[:standbyRegionsMax]
		}
		voters := pm.access.foreignVotersByRegion(regions...)
		for _, region := range regions {
			targets.foreignVoters = append(targets.foreignVoters, pm.foreignDialOrder(region, voters[region], own))
		}
	}

	for _, id := range targets.voters {
		// A read replica is connected to one voter only, but calls whichever leads.
		pm.network.addTempAddresses(id, func() []ma.Multiaddr { return pm.knownAddresses(id) })
	}

	pm.targets = targets
	return targets
}

// ownVoters returns the voters of this region, sorted. The caller must not change them.
func (pm *PeerManager) ownVoters() []peer.ID { return pm.access.ownRegionNodes().voters }

// pruneAndListReplicas returns the other read replicas of this region that have an address, sorted. Voters remember all
// of them. A region may be large, so a read replica remembers only those that follow it in ID order and a few random
// others. It forgets the rest.
func (pm *PeerManager) pruneAndListReplicas(t *dialTargets) []peer.ID {
	self := pm.network.self()
	var replicas []peer.ID
	for _, id := range pm.access.ownRegionNodes().replicas {
		if id != self && pm.hasAddress(id) {
			replicas = append(replicas, id)
		}
	}

	if t.isVoter || len(replicas) < replicaPeersMax {
		return replicas
	}

	start, _ := slices.BinarySearch(replicas, self)
	rotated := slices.Concat(replicas[start:], replicas[:start])
	others := rendezvousOrder(self, rotated[replicaSuccessors:])
	const keep = replicaPeersMax - replicaSuccessors

	// With these bounds, wouldPruneReplica can turn down a new read replica before the ledger is asked.
	t.isCacheFull = true
	t.lastSuccessor = rotated[replicaSuccessors-1]
	t.weightMax = rendezvousWeight(self, others[keep-1])

	for _, id := range others[keep:] {
		if pm.access.isCachedReplica(id) && !pm.network.isConnected(id) {
			pm.access.evictReplica(id)
			pm.book.Forget(id)
			replicas = slices.DeleteFunc(replicas, func(p peer.ID) bool { return p == id })
		}
	}

	return replicas
}

// wouldPruneReplica reports whether pruneAndListReplicas would forget this read replica again.
func (pm *PeerManager) wouldPruneReplica(id peer.ID) bool {
	pm.mu.Lock()
	t := pm.targets
	pm.mu.Unlock()
	if t == nil || !t.isCacheFull || pm.network.isConnected(id) {
		return false
	}

	self := pm.network.self()
	isSuccessor := self < id && id <= t.lastSuccessor
	if t.lastSuccessor < self { // the order wraps around
		isSuccessor = self < id || id <= t.lastSuccessor
	}
	return !isSuccessor && rendezvousWeight(self, id) > t.weightMax
}

// chooseNeighbor returns the read replica that follows this node in ID order. A node of a new region learns of nearer
// read replicas every few seconds, so it keeps a working neighbor for some minutes. The caller holds mu.
func (pm *PeerManager) chooseNeighbor(replicas []peer.ID, now time.Time) []peer.ID {
	if len(replicas) == 0 {
		return nil
	}

	if pm.targets != nil && len(pm.targets.neighbors) > 0 {
		current := pm.targets.neighbors[0]
		if _, known := slices.BinarySearch(replicas, current); known && pm.shouldKeepNeighbor(current, now) {
			return pm.targets.neighbors
		}
	}

	next, _ := slices.BinarySearch(replicas, pm.network.self())
	return []peer.ID{replicas[next%len(replicas)]}
}

// shouldKeepNeighbor reports whether the connection to the current neighbor is being set up, or works and is still
// young.
func (pm *PeerManager) shouldKeepNeighbor(id peer.ID, now time.Time) bool {
	state := pm.peers[id]
	switch {
	case state == nil:
		return false
	case state.busy:
		return true
	case !pm.network.isConnected(id):
		return false
	case !state.hasHandshake():
		return state.handshakeFailures == 0
	}

	// The time differs between nodes, because the nodes of a region start together and must not all change at once.
	ttl := neighborTTL/2 + time.Duration(rendezvousWeight(pm.network.self(), id)%uint64(neighborTTL/2))
	return now.Sub(state.handshakeAt) < ttl
}

func (pm *PeerManager) hasAddress(id peer.ID) bool {
	return len(pm.book.addressStrings(id)) > 0 || len(pm.bootstrap[id]) > 0 || len(pm.access.Listed(id)) > 0
}

// rendezvousOrder sorts ids by a hash of both ends (rendezvous hashing). The order differs between nodes, and is stable
// at each.
func rendezvousOrder[T ~string](self peer.ID, ids []T) []T {
	weights := make(map[T]uint64, len(ids))
	for _, id := range ids {
		weights[id] = rendezvousWeight(self, id)
	}
	slices.SortStableFunc(ids, func(x, y T) int { return cmp.Compare(weights[x], weights[y]) })
	return ids
}

func rendezvousWeight[T ~string](self peer.ID, id T) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id))
	_, _ = h.Write([]byte(self))
	x := h.Sum64()
	return (x ^ x>>33) * 0xff51afd7ed558ccd // in FNV, the last bytes hardly change the high bits
}

// foreignDialOrder returns the voters of another region in the order in which this node dials them. It may change ids.
//
// Voters of two regions are paired, so that one connection serves both ends and no node has more of them than others:
// voter i of one region prefers voter i+offset of the other, and that one prefers voter i. The offset is a hash of the
// region names. With many regions, only leaders connect to every region, and prefer the voter with the least ID: a new
// region's leader. Nodes that don't vote use rendezvousOrder.
func (pm *PeerManager) foreignDialOrder(region string, ids, ownVoters []peer.ID) []peer.ID {
	self := pm.network.self()
	ownRegionName := pm.access.Region()
	ids = slices.DeleteFunc(ids, func(p peer.ID) bool { return p == self })
	position, isVoter := slices.BinarySearch(ownVoters, self)
	if !isVoter || len(ids) == 0 {
		return rendezvousOrder(self, ids)
	}
	if !pm.cfg.Standby() && pm.access.foreignRegionCount() > manyRegions {
		return ids
	}

	h := fnv.New64a()
	_, _ = h.Write([]byte(min(ownRegionName, region)))
	_, _ = h.Write([]byte{'/'})
	_, _ = h.Write([]byte(max(ownRegionName, region)))
	n := len(ids)
	offset := int(h.Sum64() % uint64(len(ids))) //nolint:gosec // less than len(ids)

	// The two regions count in opposite directions, so that their choices meet.
	ordered := make([]peer.ID, 0, n)
	for i := range n {
		partner := position + offset + i
		if region < ownRegionName {
			partner = position - offset - i
		}
		ordered = append(ordered, ids[(partner%n+n)%n])
	}

	return ordered
}

// connsPerForeignRegion returns the number of connections to each other region.
func (t *dialTargets) connsPerForeignRegion() int {
	if t.isStandby || len(t.foreignVoters) > manyRegions {
		return foreignIfMany
	}
	return foreignPerRegion
}

// wantedPeers returns the peers to be connected to now. The caller holds mu.
func (pm *PeerManager) wantedPeers(now time.Time) map[peer.ID]bool {
	t := pm.currentTargets(now)
	wanted := make(map[peer.ID]bool)
	for _, ids := range t.foreignVoters {
		pm.addWantedPeers(wanted, ids, t.connsPerForeignRegion(), now)
	}

	// A read replica connects to the first voter that is not waiting after a failed dial. The order differs between
	// read replicas, so they spread over the voters.
	preferred := slices.IndexFunc(t.voters, func(id peer.ID) bool {
		s := pm.peers[id]
		return s == nil || s.busy || !now.Before(s.nextDial) || pm.network.isConnected(id)
	})
	for i, id := range t.voters {
		// A connection that was opened to call the leader needs a handshake too.
		if t.isVoter || i == preferred || pm.network.isConnected(id) {
			wanted[id] = true
		}
	}

	for _, id := range t.neighbors {
		wanted[id] = true
	}

	spare := pm.spareVoters()
	for id := range pm.bootstrap {
		// All read replicas of a region may have joined through the same voter.
		if !slices.Contains(spare, id) {
			wanted[id] = true
		}
	}

	maps.DeleteFunc(wanted, func(id peer.ID, _ bool) bool { return pm.access.isRetired(id) })
	for _, id := range pm.lostVoters() {
		wanted[id] = true
	}
	return wanted
}

// spareVoters returns the voters that a read replica does not need, because one that it prefers has answered its
// handshake. The caller holds mu.
func (pm *PeerManager) spareVoters() []peer.ID {
	if pm.targets.isVoter {
		return nil
	}

	for i, id := range pm.targets.voters {
		state := pm.peers[id]
		if state != nil && state.hasHandshake() && state.pingFailures == 0 {
			return pm.targets.voters[i+1:]
		}
	}
	return nil
}

// closeSurplusConns closes a read replica's unused connections to spare voters. Otherwise each voter would in time be
// connected to all read replicas, and send every message to each. The caller holds mu.
func (pm *PeerManager) closeSurplusConns(now time.Time) {
	spare := pm.spareVoters()
	for _, id := range pm.targets.voters {
		state := pm.peers[id]
		if state == nil {
			continue
		}

		isSurplus := slices.Contains(spare, id) && pm.network.isConnected(id) && !pm.isSpareVoterInUse(id, state)
		switch {
		case !isSurplus:
			state.surplusSince = time.Time{}
		case state.surplusSince.IsZero():
			state.surplusSince = now
		case now.Sub(state.surplusSince) >= surplusTTL && !state.busy:
			pm.startOperation(id, state, pm.dialSlots, func(voter peer.ID) func(*peerState) {
				pm.network.disconnect(voter)
				return func(*peerState) {}
			})
		}
	}
}

// isSpareVoterInUse reports whether the connection to a spare voter does something that the preferred voter cannot do.
func (pm *PeerManager) isSpareVoterInUse(voter peer.ID, state *peerState) bool {
	// This voter only stood in for the preferred one, so the ledger can come from there now. If the follower has
	// dialed by itself, the preferred voter is full or behind, and the follower would dial again.
	if state.dialed {
		return pm.network.isInUse(voter, ProtocolGossip, ProtocolEntries)
	}
	return pm.network.isInUse(voter, ProtocolGossip)
}

// isCandidate reports whether the peer is not wanted now but may be later.
func (t *dialTargets) isCandidate(id peer.ID) bool {
	hasPeer := func(ids []peer.ID) bool { return slices.Contains(ids, id) }
	return hasPeer(t.voters) || slices.ContainsFunc(t.foreignVoters, hasPeer)
}

// addWantedPeers adds up to n of ids to wanted: first those that are connected or being dialed, then, in order, those
// that are not waiting after a failed dial. The caller holds mu.
func (pm *PeerManager) addWantedPeers(wanted map[peer.ID]bool, ids []peer.ID, n int, now time.Time) {
	add := func(eligible func(id peer.ID, s *peerState) bool) {
		for _, id := range ids {
			if n > 0 && !wanted[id] && eligible(id, pm.peers[id]) {
				wanted[id] = true
				n--
			}
		}
	}
	add(func(id peer.ID, s *peerState) bool { return pm.network.isConnected(id) || (s != nil && s.busy) })
	add(func(_ peer.ID, s *peerState) bool { return s == nil || !now.Before(s.nextDial) })
}

// hasMissingConns reports whether this node has fewer connections than it wants.
func (pm *PeerManager) hasMissingConns(now time.Time) bool {
	pm.mu.Lock()
	defer pm.mu.Unlock()

	t := pm.currentTargets(now)
	hasTooFew := func(ids []peer.ID, want int) bool {
		connected := 0
		for _, p := range ids {
			if pm.network.isConnected(p) {
				connected++
			}
		}
		return connected < min(want, len(ids))
	}

	want := 1
	if t.isVoter {
		want = len(t.voters)
	}
	if hasTooFew(t.voters, want) {
		return true
	}
	return slices.ContainsFunc(t.foreignVoters, func(ids []peer.ID) bool {
		return hasTooFew(ids, t.connsPerForeignRegion())
	})
}
