package p2p

import (
	"cmp"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
)

const (
	replicaPeersMax = 12 // other read replicas that a read replica caches, besides the connected ones

	// A voter connects to two voters of each other region. Above manyRegions regions it connects to one.
	foreignPerRegion  = 2
	manyRegions       = 33
	foreignIfMany     = 1
	standbyRegionsMax = 4 // other regions that a standby voter connects to, with one connection each

	// neighborTTL is the longest that a node stays connected to its neighbor after it learns of a nearer read replica.
	// The shortest is half of it.
	neighborTTL = 4 * time.Minute

	// surplusTTL is how long a read replica keeps an unused connection to a second voter. It exceeds startupTime, so
	// that the preferred voter is serving requests by then.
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
	neighbors     []peer.ID   // the next read replica in the ring, if there is one
	foreignVoters [][]peer.ID // the voters of each other region, in dial order

	// These fields are set if this read replica caches replicaPeersMax others. lastSuccessor is the last of those that
	// are kept because they follow it in ID order, and weightMax is the highest rendezvous weight among the rest.
	isCacheFull   bool
	lastSuccessor peer.ID
	weightMax     uint64
}

// currentTargets returns the peers that this node may want to connect to. It recomputes them after targetsTTL, when new
// addresses have arrived, or when this node enters or leaves standby. A standby voter needs few connections to other
// regions, because another voter of its region connects to all of them. The caller must hold mu.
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
			// Each node picks a different subset, so that the connections of standby voters spread over all regions.
			regions = rendezvousOrder(self, regions)[:standbyRegionsMax]
		}
		voters := pm.access.foreignVotersByRegion(regions...)
		for _, region := range regions {
			targets.foreignVoters = append(targets.foreignVoters, pm.foreignDialOrder(region, voters[region], own))
		}
	}

	pm.targets = targets
	return targets
}

// ownVoters returns the voters of this region, sorted. The caller must not modify the result.
func (pm *PeerManager) ownVoters() []peer.ID { return pm.access.ownRegionNodes().voters }

// pruneAndListReplicas returns the other read replicas of this region that have a known address, sorted by ID.
//
// A voter keeps all of them. A region can be large, so a read replica keeps only replicaPeersMax: its successors in ID
// order, because the read replicas connect in a ring, and the others with the lowest rendezvous hashes. It removes the
// rest from the replica cache and the address book, unless they are connected, and records the cutoffs in t.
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

	// Rotate the ring so that this node's successors come first.
	start, _ := slices.BinarySearch(replicas, self)
	rotated := slices.Concat(replicas[start:], replicas[:start])
	others := rendezvousOrder(self, rotated[replicaSuccessors:])
	const keep = replicaPeersMax - replicaSuccessors

	// With these cutoffs, wouldPruneReplica can skip a new read replica without a ledger lookup.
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

// wouldPruneReplica reports whether [PeerManager.pruneAndListReplicas] would drop this read replica from the cache
// right away, so that it is not worth a ledger lookup. That is so if the cache is full, and the replica is neither
// connected, nor one of this node's successors in ID order, nor within the cutoff for rendezvous hashes, by which a
// node picks the others that it keeps.
func (pm *PeerManager) wouldPruneReplica(id peer.ID) bool {
	pm.mu.Lock()
	t := pm.targets
	pm.mu.Unlock()
	if t == nil || !t.isCacheFull || pm.network.isConnected(id) {
		return false
	}

	self := pm.network.self()
	isSuccessor := self < id && id <= t.lastSuccessor
	if t.lastSuccessor < self { // the ring wraps around
		isSuccessor = self < id || id <= t.lastSuccessor
	}
	return !isSuccessor && rendezvousWeight(self, id) > t.weightMax
}

// chooseNeighbor returns the read replica that this node should connect to, as a slice of at most one. That is the next
// one in ID order, so that the read replicas form a ring. replicas must be sorted. The caller must hold mu.
func (pm *PeerManager) chooseNeighbor(replicas []peer.ID, now time.Time) []peer.ID {
	if len(replicas) == 0 {
		return nil
	}

	// While a region starts, a node learns of a nearer read replica every few seconds. Keep a working neighbor for a
	// few minutes, instead of connecting to each of them.
	if pm.targets != nil && len(pm.targets.neighbors) > 0 {
		current := pm.targets.neighbors[0]
		if _, known := slices.BinarySearch(replicas, current); known && pm.shouldKeepNeighbor(current, now) {
			return pm.targets.neighbors
		}
	}

	next, _ := slices.BinarySearch(replicas, pm.network.self())
	return []peer.ID{replicas[next%len(replicas)]}
}

// shouldKeepNeighbor reports whether to keep the current neighbor, this node's successor in the ring of read replicas,
// even if one with a nearer ID is known. That is so while the connection is being set up, and for up to neighborTTL
// after a successful handshake. The caller must hold mu.
func (pm *PeerManager) shouldKeepNeighbor(id peer.ID, now time.Time) bool {
	state := pm.peers[id]
	switch {
	case state == nil:
		return false
	case state.busy: // a dial, handshake, exchange or ping is running
		return true
	case !pm.network.isConnected(id):
		return false
	case !state.hasHandshake():
		return state.handshakeFailures == 0
	}

	// Vary the TTL by a hash, because the nodes of a region start together and must not all switch at once.
	ttl := neighborTTL/2 + time.Duration(rendezvousWeight(pm.network.self(), id)%uint64(neighborTTL/2))
	return now.Sub(state.handshakeAt) < ttl
}

func (pm *PeerManager) hasAddress(id peer.ID) bool {
	return len(pm.book.addressStrings(id)) > 0 || len(pm.bootstrap[id]) > 0 || len(pm.access.ListedAddresses(id)) > 0
}

// rendezvousOrder sorts ids in place by a hash of each ID and self (rendezvous hashing), and returns them. The order
// differs between nodes, but is stable on each.
func rendezvousOrder[T ~string](self peer.ID, ids []T) []T {
	weights := make(map[T]uint64, len(ids))
	for _, id := range ids {
		weights[id] = rendezvousWeight(self, id)
	}
	slices.SortStableFunc(ids, func(x, y T) int { return cmp.Compare(weights[x], weights[y]) })
	return ids
}

// rendezvousWeight returns the hash by which node self ranks id. Lower weights come first.
func rendezvousWeight[T ~string](self peer.ID, id T) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id))
	_, _ = h.Write([]byte(self))
	x := h.Sum64()

	// Mix the result, because the last bytes of the input hardly change the high bits of an FNV hash.
	return (x ^ x>>33) * 0xff51afd7ed558ccd
}

// foreignDialOrder returns ids, the voters of another region, in the order in which this node dials them. Both ids and
// ownVoters must be sorted. It may modify ids.
//
// The voters of two regions are paired, so that one connection serves both ends and the load is even: voter i of one
// region prefers voter i+offset of the other, which in turn prefers voter i.
func (pm *PeerManager) foreignDialOrder(region string, ids, ownVoters []peer.ID) []peer.ID {
	self := pm.network.self()
	ownRegionName := pm.access.Region()
	ids = slices.DeleteFunc(ids, func(p peer.ID) bool { return p == self })
	position, isVoter := slices.BinarySearch(ownVoters, self)

	// A node that does not vote is not part of the pairing.
	if !isVoter || len(ids) == 0 {
		return rendezvousOrder(self, ids)
	}

	// With many regions, only leaders connect to every region, and the other voters are on standby. Leaders prefer the
	// voter with the lowest ID, which is usually the region's initial leader.
	if !pm.cfg.Standby() && pm.access.foreignRegionCount() > manyRegions {
		return ids
	}

	// Hash the names in sorted order, so that both regions compute the same offset.
	h := fnv.New64a()
	_, _ = h.Write([]byte(min(ownRegionName, region)))
	_, _ = h.Write([]byte{'/'})
	_, _ = h.Write([]byte(max(ownRegionName, region)))
	n := len(ids)
	offset := int(h.Sum64() % uint64(len(ids))) //nolint:gosec // less than len(ids)

	// The two regions apply the offset in opposite directions, so that their choices match.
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

// connsPerForeignRegion returns how many voters of each other region this node connects to. It is fewer in a large
// federation, and on a standby voter, which leaves most links between regions to another voter.
func (t *dialTargets) connsPerForeignRegion() int {
	if t.isStandby || len(t.foreignVoters) > manyRegions {
		return foreignIfMany
	}
	return foreignPerRegion
}

// wantedPeers returns the set of peers that this node should be connected to now: voters of other regions and of its
// own, the next read replica in ID order, and the bootstrap peers from --join. The caller must hold mu.
func (pm *PeerManager) wantedPeers(now time.Time) map[peer.ID]bool {
	t := pm.currentTargets(now)
	wanted := make(map[peer.ID]bool)
	for _, ids := range t.foreignVoters {
		pm.addWantedPeers(wanted, ids, t.connsPerForeignRegion(), now)
	}

	// A read replica connects to the first voter that is not in dial backoff. The order differs between read replicas,
	// so they spread over the voters.
	preferred := slices.IndexFunc(t.voters, func(id peer.ID) bool {
		s := pm.peers[id]
		return s == nil || s.busy || !now.Before(s.nextDial) || pm.network.isConnected(id)
	})
	lastDialed := preferred + pm.extraVoterDials(now)
	for i, id := range t.voters {
		// Connected voters are included, because a connection that was opened to call the leader needs a handshake too.
		if t.isVoter || (preferred <= i && i <= lastDialed) || pm.network.isConnected(id) {
			wanted[id] = true
		}
	}

	for _, id := range t.neighbors {
		wanted[id] = true
	}

	spare := pm.spareVoters()
	for id := range pm.bootstrap {
		// All read replicas of a region may have joined through the same voter, and must not all stay connected to it.
		if !slices.Contains(spare, id) {
			wanted[id] = true
		}
	}

	// Don't dial voters that their region has removed.
	maps.DeleteFunc(wanted, func(id peer.ID, _ bool) bool { return pm.access.isRetired(id) })

	// The exception is those that a disaster recovery has removed. If they still run, the region exists twice.
	for _, id := range pm.removedVotersToDial() {
		wanted[id] = true
	}
	return wanted
}

// spareVoters returns the voters that this read replica does not need, because a voter earlier in its dial order has
// completed the handshake and responds to pings. It returns nil on a voter. The caller must hold mu.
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

// closeSurplusConns closes a read replica's connections to spare voters, those beyond the one that it needs, once they
// have been unused for surplusTTL. Otherwise each voter would eventually be connected to all read replicas, and send
// every message to each. The caller must hold mu.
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

// isSpareVoterInUse reports whether a read replica still needs its connection to a voter other than its preferred one,
// for something that the preferred one cannot take over. Gossip and pings never count. The caller must hold mu.
func (pm *PeerManager) isSpareVoterInUse(voter peer.ID, state *peerState) bool {
	// If the peer manager dialed this voter, it was only a fallback, and ledger entries can now come from the preferred
	// voter. If the code that replicates the ledger dialed it, the preferred voter is full or behind, and that code
	// would only dial again.
	if state.dialed {
		return pm.network.isInUse(voter, ProtocolGossip, ping.ID, ProtocolEntries)
	}
	return pm.network.isInUse(voter, ProtocolGossip, ping.ID)
}

// isCandidate reports whether the peer is a voter that this node may want to connect to, now or later.
func (t *dialTargets) isCandidate(id peer.ID) bool {
	hasPeer := func(ids []peer.ID) bool { return slices.Contains(ids, id) }
	return hasPeer(t.voters) || slices.ContainsFunc(t.foreignVoters, hasPeer)
}

// addWantedPeers adds up to n of ids to wanted: first those that are connected or being dialed, then, in order, those
// that are not in dial backoff. The caller must hold mu.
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

// hasMissingConns reports whether this node is connected to fewer voters than it wants, in its own region or in
// another.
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

	// In its own region, a read replica wants one voter, and a voter wants all others.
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
