package p2p

import (
	"maps"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/federation"
)

// Histories tracks the voters of each region, based on what peers report when they connect. Package discover implements
// it, and passes its results to [Access.SetVoterChanges]. Its methods must not block.
type Histories interface {
	// Summary identifies the voter history that this voter can prove. It is nil if its region still has the voters in
	// the document.
	Summary() []byte
	// OnSummary is called when a peer presents its summary, with the region that the peer claims.
	OnSummary(by peer.ID, region string, summary []byte)
	// OnUnknownVoter is called when a peer names a voter that this node does not know.
	OnUnknownVoter(by, voter peer.ID, region string, addresses []string)
	// OnNodeFound is called when a read replica can reach no voter, and another node responds at a voter's address.
	// There is at least one address, and the first is the one that responded.
	OnNodeFound(id peer.ID, addresses []string)
}

type noHistories struct{}

func (noHistories) Summary() []byte                                   { return nil }
func (noHistories) OnSummary(peer.ID, string, []byte)                 {}
func (noHistories) OnUnknownVoter(peer.ID, peer.ID, string, []string) {}
func (noHistories) OnNodeFound(peer.ID, []string)                     {}

// VoterChanges is the verified result of a region's voter history.
type VoterChanges struct {
	Generation int64                // of the region
	Recovered  bool                 // the region was recovered from a single disk
	Voters     map[peer.ID][]string // with their addresses
	Retired    []peer.ID            // the removed voters
}

// SetVoterChanges replaces what this node knows about the voters that each region has added or removed, and so changes
// their roles. The caller must not modify byRegion afterward. A federation document must have been set.
func (a *Access) SetVoterChanges(byRegion map[string]VoterChanges) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.voterChanges = byRegion
	a.directory.Store(a.buildDirectory(a.Document()))
}

// OwnVoterChanges returns the current and the removed voters of this node's region, as last passed to
// [Access.SetVoterChanges]. The caller must not modify them.
func (a *Access) OwnVoterChanges() VoterChanges {
	if directory := a.directory.Load(); directory != nil {
		return directory.ownChanges
	}
	return VoterChanges{}
}

// buildDirectory indexes the voters in a federation document, which lists only each region's initial ones, and applies
// the additions and removals that this node has verified since. The caller must hold mu.
func (a *Access) buildDirectory(document *federation.Document) *Directory {
	shared := a.cfg.Directory(document)
	if len(a.voterChanges) == 0 {
		return shared
	}

	// Copy the index, because other nodes in this process may share it.
	directory := &Directory{
		document:      document,
		peers:         maps.Clone(shared.peers),
		voters:        maps.Clone(shared.voters),
		historyVoters: map[peer.ID]ForeignVoter{},
		retired:       map[peer.ID][]string{},
	}

	for _, r := range document.Regions {
		changes := a.voterChanges[r.Name]

		// A higher generation in the document means that the other regions have replaced this region, or accepted it
		// again after a disaster recovery, and that the document lists its new voters. The changes are older, so ignore
		// their voters, and keep only the removals of keys that the document omits.
		if changes.Generation < r.Generation && len(document.Regions) > 1 {
			isBootstrapVoter := func(id peer.ID) bool { return slices.Contains(shared.voters[r.Name], id) }
			changes.Voters = nil
			changes.Retired = slices.DeleteFunc(slices.Clone(changes.Retired), isBootstrapVoter)
		}
		directory.applyVoterChanges(r.Name, changes, r.Name == a.cfg.Region)
	}
	return directory
}

// applyVoterChanges applies the verified changes of a region's voters to a directory that is being built. It drops the
// removed (retired) voters, and records the current ones with their addresses. Voters of this node's own region get no
// role here, because the Raft configuration determines those.
func (d *Directory) applyVoterChanges(region string, changes VoterChanges, isOwnRegion bool) {
	for _, id := range changes.Retired {
		d.retired[id] = append(d.retired[id], region)
		if i := slices.Index(d.voters[region], id); i >= 0 {
			// Clone the list, because it still belongs to the shared directory.
			d.voters[region] = slices.Delete(slices.Clone(d.voters[region]), i, i+1)
			d.peers[id] = listedPeer{addresses: d.peers[id].addresses}
		}
	}

	for _, id := range slices.Sorted(maps.Keys(changes.Voters)) {
		voter := d.historyVoters[id]
		voter.Addresses = append(voter.Addresses, changes.Voters[id]...)
		if !isOwnRegion {
			d.voters[region] = insertVoterIfRoom(d.voters[region], id)
		}
		// A voter that did not fit within the region's limit gets no role.
		if !isOwnRegion && slices.Contains(d.voters[region], id) {
			voter.Regions = append(voter.Regions, region)
		}
		d.historyVoters[id] = voter
	}

	if isOwnRegion {
		d.ownChanges = changes
	}
}

// insertVoterIfRoom returns the sorted voters of another region with id added, unless there are already
// [federation.VotersMax]. It does not modify voters.
//
// Every voter that the federation document does not list passes through here. Each voter has a reserved share of this
// node's streams and connections, so a region must not be able to name any number of them.
func insertVoterIfRoom(voters []peer.ID, id peer.ID) []peer.ID {
	at, listed := slices.BinarySearch(voters, id)
	if listed || len(voters) >= federation.VotersMax {
		return voters
	}
	return slices.Insert(slices.Clone(voters), at, id)
}

// votersFromHistories returns the voters according to the voter histories, the verified changes of each region's
// voters. The directory may be nil.
func (d *Directory) votersFromHistories() map[peer.ID]ForeignVoter {
	if d == nil {
		return nil
	}
	return d.historyVoters
}

// IsRemoved reports whether a peer is unauthorized because this node's region has removed it from its voters.
func (a *Access) IsRemoved(p peer.ID) bool {
	return a.directory.Load().isRetiredBy(p, a.cfg.Region) && a.Role(p) == Unauthorized
}

// DisconnectRetired closes the connections to voters that their region has removed (retired) since its last call, which
// ends their streams in both directions. It disconnects each key only once, so that the node can reconnect to learn of
// its removal.
func (pm *PeerManager) DisconnectRetired() {
	for id := range pm.access.directory.Load().retired {
		if !pm.access.isRetired(id) {
			pm.disconnectedRetired.Delete(id) // it still has a role, for example because Raft needs it
		} else if _, done := pm.disconnectedRetired.LoadOrStore(id, true); !done {
			pm.network.disconnect(id)
		}
	}
}

// VotersChanged makes the peer manager recompute its dial targets soon.
func (pm *PeerManager) VotersChanged() {
	pm.targetsStale.Store(true)
	pm.wake()
}

// removedVotersToDial returns the removed voters with a known address, if this node is a voter of a region that was
// recovered from one surviving disk. The node keeps dialing them, because if the supposedly lost voters still run, the
// region exists twice. The caller must hold mu.
func (pm *PeerManager) removedVotersToDial() []peer.ID {
	own := pm.access.OwnVoterChanges()
	if !own.Recovered || !pm.targets.isVoter {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(own.Retired), func(id peer.ID) bool { return !pm.hasAddress(id) })
}

// reportUnknownVoter handles a record in which peer from describes node id differently than this node knows it. If the
// record calls it a voter, it may have been added recently, so [Histories] is told to check the changes of that
// region's voters. A voter that is known to be removed is ignored.
func (pm *PeerManager) reportUnknownVoter(from, id peer.ID, record *PeerRecord) {
	if record.Role != Voter.String() && record.Role != Foreign.String() {
		return
	}
	if !pm.access.isRetired(id) {
		pm.cfg.Histories.OnUnknownVoter(from, id, record.Region, filterDialable(record.Addresses, nil))
	}
}
