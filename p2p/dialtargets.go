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
	membersRemembered = 12 // read replicas that a read replica remembers; it also remembers those that are connected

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
	computed time.Time
	voter    bool        // this node is a voter
	standby  bool        // see PeerManagerConfig.Standby
	voters   []peer.ID   // other voters of this region, in dial order
	members  []peer.ID   // the neighbor, or empty
	foreign  [][]peer.ID // the voters of each other region, in dial order

	// Set if this node remembers as many read replicas as it may: the last one of those that follow it in ID order,
	// and the highest weight of the others.
	full         bool
	lastFollower peer.ID
	weightMax    uint64
}

// currentTargets returns the targets. It computes them again if they are old or new addresses arrived. The caller holds
// mu.
func (k *PeerManager) currentTargets(now time.Time) *dialTargets {
	standby := k.cfg.Standby()
	if last := k.targets; last != nil {
		hasNewAddresses := k.stale.Swap(false)
		if !hasNewAddresses && now.Sub(last.computed) < targetsTTL && last.standby == standby {
			return last
		}
	}

	own := k.ownVoters()
	self := k.network.self()
	targets := &dialTargets{computed: now, voter: slices.Contains(own, self), standby: standby}
	targets.members = k.neighbor(k.rememberedMembers(targets), now)
	targets.voters = rendezvousOrder(self, slices.DeleteFunc(slices.Clone(own), func(p peer.ID) bool {
		return p == self
	}))
	if targets.voter {
		regions := k.access.ForeignRegions()
		if standby && len(regions) > standbyRegionsMax {
			// Each node picks other regions, so that each region is reached by some standby of every other one.
			regions = rendezvousOrder(self, regions)[:standbyRegionsMax]
		}
		voters := k.access.votersOf(regions...)
		for _, region := range regions {
			targets.foreign = append(targets.foreign, k.foreignOrder(region, voters[region], own))
		}
	}

	for _, id := range targets.voters {
		// A read replica is connected to one voter only, but calls whichever leads.
		k.network.addTempAddresses(id, func() []ma.Multiaddr { return k.addresses(id) })
	}

	k.targets = targets
	return targets
}

// ownVoters returns the voters of this region, sorted. The caller must not change them.
func (k *PeerManager) ownVoters() []peer.ID { return k.access.ownRegion().voters }

// rememberedMembers returns the other read replicas of this region that have an address, sorted. Voters remember all of
// them. A region may be large, so a read replica remembers only those that follow it in ID order and a few random
// others. It forgets the rest.
func (k *PeerManager) rememberedMembers(t *dialTargets) []peer.ID {
	self := k.network.self()
	var members []peer.ID
	for _, id := range k.access.ownRegion().members {
		if id != self && k.hasAddress(id) {
			members = append(members, id)
		}
	}

	if t.voter || len(members) < membersRemembered {
		return members
	}

	start, _ := slices.BinarySearch(members, self)
	rotated := slices.Concat(members[start:], members[:start])
	others := rendezvousOrder(self, rotated[memberNeighbors:])
	const keep = membersRemembered - memberNeighbors

	// With these bounds, wouldForget can turn down a new read replica before the ledger is asked.
	t.full = true
	t.lastFollower = rotated[memberNeighbors-1]
	t.weightMax = weight(self, others[keep-1])

	for _, id := range others[keep:] {
		if k.access.remembers(id) && !k.network.connected(id) {
			k.access.dismiss(id)
			k.book.Forget(id)
			members = slices.DeleteFunc(members, func(p peer.ID) bool { return p == id })
		}
	}

	return members
}

// wouldForget reports whether rememberedMembers would forget this read replica again.
func (k *PeerManager) wouldForget(id peer.ID) bool {
	k.mu.Lock()
	t := k.targets
	k.mu.Unlock()
	if t == nil || !t.full || k.network.connected(id) {
		return false
	}

	self := k.network.self()
	follows := self < id && id <= t.lastFollower
	if t.lastFollower < self { // the order wraps around
		follows = self < id || id <= t.lastFollower
	}
	return !follows && weight(self, id) > t.weightMax
}

// neighbor returns the read replica that follows this node in ID order. A node of a new region learns of nearer read
// replicas every few seconds, so it keeps a working neighbor for some minutes. The caller holds mu.
func (k *PeerManager) neighbor(members []peer.ID, now time.Time) []peer.ID {
	if len(members) == 0 {
		return nil
	}

	if k.targets != nil && len(k.targets.members) > 0 {
		current := k.targets.members[0]
		if _, known := slices.BinarySearch(members, current); known && k.keepsNeighbor(current, now) {
			return k.targets.members
		}
	}

	next, _ := slices.BinarySearch(members, k.network.self())
	return []peer.ID{members[next%len(members)]}
}

// keepsNeighbor reports whether the connection to the current neighbor is being set up, or works and is still young.
func (k *PeerManager) keepsNeighbor(id peer.ID, now time.Time) bool {
	state := k.peers[id]
	switch {
	case state == nil:
		return false
	case state.busy:
		return true
	case !k.network.connected(id):
		return false
	case !state.ready():
		return state.handshakeFailures == 0
	}

	// The time differs between nodes, because the nodes of a region start together and must not all change at once.
	keep := neighborTTL/2 + time.Duration(weight(k.network.self(), id)%uint64(neighborTTL/2))
	return now.Sub(state.handshakeAt) < keep
}

func (k *PeerManager) hasAddress(id peer.ID) bool {
	return len(k.book.addressTexts(id)) > 0 || len(k.bootstrap[id]) > 0 || len(k.access.Listed(id)) > 0
}

// rendezvousOrder sorts ids by a hash of both ends (rendezvous hashing). The order differs between nodes, and is stable
// at each.
func rendezvousOrder[T ~string](self peer.ID, ids []T) []T {
	weights := make(map[T]uint64, len(ids))
	for _, id := range ids {
		weights[id] = weight(self, id)
	}
	slices.SortStableFunc(ids, func(x, y T) int { return cmp.Compare(weights[x], weights[y]) })
	return ids
}

func weight[T ~string](self peer.ID, id T) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id))
	_, _ = h.Write([]byte(self))
	x := h.Sum64()
	return (x ^ x>>33) * 0xff51afd7ed558ccd // in FNV, the last bytes hardly change the high bits
}

// foreignOrder returns the voters of another region in the order in which this node dials them. It may change ids.
//
// Voters of two regions are paired, so that one connection serves both ends and no node has more of them than others:
// voter i of one region prefers voter i+offset of the other, and that one prefers voter i. The offset is a hash of the
// region names. With many regions, only leaders connect to every region, and prefer the voter with the least ID: a new
// region's leader. Nodes that don't vote use rendezvousOrder.
func (k *PeerManager) foreignOrder(region string, ids, own []peer.ID) []peer.ID {
	self := k.network.self()
	home := k.access.Region()
	ids = slices.DeleteFunc(ids, func(p peer.ID) bool { return p == self })
	position, voter := slices.BinarySearch(own, self)
	if !voter || len(ids) == 0 {
		return rendezvousOrder(self, ids)
	}
	if !k.cfg.Standby() && k.access.otherRegions() > manyRegions {
		return ids
	}

	h := fnv.New64a()
	_, _ = h.Write([]byte(min(home, region)))
	_, _ = h.Write([]byte{'/'})
	_, _ = h.Write([]byte(max(home, region)))
	n := len(ids)
	offset := int(h.Sum64() % uint64(len(ids))) //nolint:gosec // less than len(ids)

	// The two regions count in opposite directions, so that their choices meet.
	ordered := make([]peer.ID, 0, n)
	for i := range n {
		partner := position + offset + i
		if region < home {
			partner = position - offset - i
		}
		ordered = append(ordered, ids[(partner%n+n)%n])
	}

	return ordered
}

// foreignWanted returns the number of connections to each other region.
func (t *dialTargets) foreignWanted() int {
	if t.standby || len(t.foreign) > manyRegions {
		return foreignIfMany
	}
	return foreignPerRegion
}

// wanted returns the peers to be connected to now. The caller holds mu.
func (k *PeerManager) wanted(now time.Time) map[peer.ID]bool {
	t := k.currentTargets(now)
	wanted := make(map[peer.ID]bool)
	for _, ids := range t.foreign {
		k.choose(wanted, ids, t.foreignWanted(), now)
	}

	// A read replica connects to the first voter that is not waiting after a failed dial. The order differs between
	// read replicas, so they spread over the voters.
	first := slices.IndexFunc(t.voters, func(id peer.ID) bool {
		s := k.peers[id]
		return s == nil || s.busy || !now.Before(s.nextDial) || k.network.connected(id)
	})
	for i, id := range t.voters {
		// A connection that was opened to call the leader needs a handshake too.
		if t.voter || i == first || k.network.connected(id) {
			wanted[id] = true
		}
	}

	for _, id := range t.members {
		wanted[id] = true
	}

	spare := k.spareVoters()
	for id := range k.bootstrap {
		// All read replicas of a region may have joined through the same voter.
		if !slices.Contains(spare, id) {
			wanted[id] = true
		}
	}

	maps.DeleteFunc(wanted, func(id peer.ID, _ bool) bool { return k.access.retired(id) })
	for _, id := range k.lostVoters() {
		wanted[id] = true
	}
	return wanted
}

// spareVoters returns the voters that a read replica does not need, because one that it prefers has answered its
// handshake. The caller holds mu.
func (k *PeerManager) spareVoters() []peer.ID {
	if k.targets.voter {
		return nil
	}

	for i, id := range k.targets.voters {
		state := k.peers[id]
		if state != nil && state.ready() && state.pingFailures == 0 {
			return k.targets.voters[i+1:]
		}
	}
	return nil
}

// closeSurplus closes a read replica's unused connections to spare voters. Otherwise each voter would in time be
// connected to all read replicas, and send every message to each. The caller holds mu.
func (k *PeerManager) closeSurplus(now time.Time) {
	spare := k.spareVoters()
	for _, id := range k.targets.voters {
		state := k.peers[id]
		if state == nil {
			continue
		}

		surplus := slices.Contains(spare, id) && k.network.connected(id) && !k.inUse(id, state)
		switch {
		case !surplus:
			state.surplusSince = time.Time{}
		case state.surplusSince.IsZero():
			state.surplusSince = now
		case now.Sub(state.surplusSince) >= surplusTTL && !state.busy:
			k.start(id, state, k.dials, func(voter peer.ID) func(*peerState) {
				k.network.disconnect(voter)
				return func(*peerState) {}
			})
		}
	}
}

// inUse reports whether the connection to a spare voter does something that the preferred voter cannot do.
func (k *PeerManager) inUse(voter peer.ID, state *peerState) bool {
	// This voter only stood in for the preferred one, so the ledger can come from there now. If the follower has
	// dialed by itself, the preferred voter is full or behind, and the follower would dial again.
	if state.dialed {
		return k.network.inUse(voter, ProtocolGossip, ProtocolEntries)
	}
	return k.network.inUse(voter, ProtocolGossip)
}

// candidate reports whether the peer is not wanted now but may be later.
func (t *dialTargets) candidate(id peer.ID) bool {
	hasPeer := func(ids []peer.ID) bool { return slices.Contains(ids, id) }
	return hasPeer(t.voters) || slices.ContainsFunc(t.foreign, hasPeer)
}

// choose adds up to n of ids to wanted: first those that are connected or being dialed, then, in order, those that are
// not waiting after a failed dial. The caller holds mu.
func (k *PeerManager) choose(wanted map[peer.ID]bool, ids []peer.ID, n int, now time.Time) {
	add := func(eligible func(id peer.ID, s *peerState) bool) {
		for _, id := range ids {
			if n > 0 && !wanted[id] && eligible(id, k.peers[id]) {
				wanted[id] = true
				n--
			}
		}
	}
	add(func(id peer.ID, s *peerState) bool { return k.network.connected(id) || (s != nil && s.busy) })
	add(func(_ peer.ID, s *peerState) bool { return s == nil || !now.Before(s.nextDial) })
}

// missingConns reports whether this node has fewer connections than it wants.
func (k *PeerManager) missingConns(now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()

	t := k.currentTargets(now)
	short := func(ids []peer.ID, want int) bool {
		connected := 0
		for _, p := range ids {
			if k.network.connected(p) {
				connected++
			}
		}
		return connected < min(want, len(ids))
	}

	want := 1
	if t.voter {
		want = len(t.voters)
	}
	if short(t.voters, want) {
		return true
	}
	return slices.ContainsFunc(t.foreign, func(ids []peer.ID) bool { return short(ids, t.foreignWanted()) })
}
