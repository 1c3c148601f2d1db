package p2p

import (
	"maps"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/federation"
)

// Directory is an index of the nodes in a federation document. It is immutable, so nodes in one process can share it.
type Directory struct {
	document *federation.Document
	peers    map[peer.ID]listedPeer
	voters   map[string][]peer.ID // by region, sorted; for other regions, including those from their histories

	// These fields come from the voter histories. They are empty in a shared directory.
	historyVoters map[peer.ID]ForeignVoter // those of this node's region have addresses, but no Regions
	retired       map[peer.ID][]string     // the regions that have removed a voter
	ownChanges    VoterChanges             // of this node's region
}

// listedPeer is a voter's entry in the federation document.
type listedPeer struct {
	regions   []string // one, or none after its removal
	addresses []string // only dialable ones
}

// NewDirectory indexes the voters in a federation document, by peer ID and by region. The caller must not change the
// document afterward.
func NewDirectory(d *federation.Document) *Directory {
	directory := &Directory{
		document: d,
		peers:    make(map[peer.ID]listedPeer),
		voters:   make(map[string][]peer.ID),
	}

	for _, r := range d.Regions {
		for _, v := range r.Voters {
			id := PeerID(v.NodeKey)
			directory.peers[id] = listedPeer{regions: []string{r.Name}, addresses: filterDialable(v.Addresses, nil)}
			directory.voters[r.Name] = append(directory.voters[r.Name], id)
		}

		slices.Sort(directory.voters[r.Name])
	}

	return directory
}

// votersOf returns the voters of a region. The directory may be nil.
func (d *Directory) votersOf(region string) []peer.ID {
	if d == nil {
		return nil
	}
	return d.voters[region]
}

// isRetiredBy reports whether a region has retired the peer's key, by removing it from its voters. The directory may be
// nil.
func (d *Directory) isRetiredBy(p peer.ID, region string) bool {
	return d != nil && slices.Contains(d.retired[p], region)
}

// isRetired reports whether a peer is unauthorized because some region has retired its key, by removing it from its
// voters.
func (a *Access) isRetired(p peer.ID) bool {
	directory := a.directory.Load()
	return directory != nil && len(directory.retired[p]) > 0 && a.Role(p) == Unauthorized
}

// claimingRegions returns the other regions that list the peer as a voter, in their voter histories (the verified
// changes of their voters) or in this node's mirrors. There can be several, because a region can list any key. The
// caller must not modify the result.
func (a *Access) claimingRegions(p peer.ID) []string {
	directory := a.directory.Load()
	regions := directory.votersFromHistories()[p].Regions
	mirrored := a.cfg.Foreign()
	for _, region := range mirrored[p].Regions {
		if slices.Contains(regions, region) {
			continue
		}

		// A mirror's claim counts only if the region has not removed that voter, and has room for another. That check
		// scans all mirrored voters, so skip it in the common case that the directory lists the peer too.
		inDirectory := slices.Contains(directory.votersOf(region), p)
		if inDirectory || slices.Contains(directory.votersWithMirrors(mirrored, region)[region], p) {
			regions = append(slices.Clip(regions), region)
		}
	}
	return regions
}

// votersWithMirrors returns the sorted voters of each given region: those in the directory, and then those in mirrored,
// which come from this node's mirrors. The latter only fill free slots, up to [federation.VotersMax]. The directory may
// be nil. The caller must not modify the lists.
func (d *Directory) votersWithMirrors(mirrored map[peer.ID]ForeignVoter, regions ...string) map[string][]peer.ID {
	voters := make(map[string][]peer.ID, len(regions))
	for _, region := range regions {
		voters[region] = d.votersOf(region)
	}

	onlyInMirror := map[string][]peer.ID{}
	for id, voter := range mirrored {
		for _, region := range voter.Regions {
			known, isRequested := voters[region]
			// A mirror that is behind, or that was forged with stolen keys, may still list a removed voter.
			if isRequested && !slices.Contains(known, id) && !d.isRetiredBy(id, region) {
				onlyInMirror[region] = append(onlyInMirror[region], id)
			}
		}
	}

	for region, ids := range onlyInMirror {
		slices.Sort(ids) // so that every call chooses the same ones
		for _, id := range ids {
			voters[region] = insertVoterIfRoom(voters[region], id)
		}
	}
	return voters
}

// regionNodes caches the nodes of this region, together with the inputs that it was computed from.
type regionNodes struct {
	all, voters, replicas []peer.ID // sorted

	directory           *Directory
	raft                RaftPeers
	hasRaft             bool // whether there was a Raft configuration
	replicaCacheVersion uint64
}

// isCurrent reports whether n, the cached list of this region's nodes, was computed from these inputs and a's current
// cache of read replicas. n may be nil. The caller must hold a.mu.
func (n *regionNodes) isCurrent(a *Access, directory *Directory, raft RaftPeers, hasRaft bool) bool {
	if n == nil || n.directory != directory || n.replicaCacheVersion != a.replicaCacheVersion {
		return false
	}
	return n.hasRaft == hasRaft &&
		maps.Equal(n.raft.Voters, raft.Voters) && maps.Equal(n.raft.NonVoters, raft.NonVoters)
}

// OwnRegion returns the nodes of this region, sorted: Raft's voters and non-voters, the voters in the federation
// document, and the cached read replicas. The caller must not modify the result.
func (a *Access) OwnRegion() []peer.ID { return a.ownRegionNodes().all }

// ownRegionNodes returns the nodes of this region by role. It merges the Raft configuration, the federation document
// and the cache of read replicas, and recomputes the result only if one of them has changed. The caller must not modify
// the result.
func (a *Access) ownRegionNodes() *regionNodes {
	raft, hasRaft := a.cfg.Raft()
	a.mu.Lock()
	defer a.mu.Unlock()

	directory := a.directory.Load()
	if a.nodesCache.isCurrent(a, directory, raft, hasRaft) {
		return a.nodesCache
	}

	own := &regionNodes{directory: directory, raft: raft, hasRaft: hasRaft, replicaCacheVersion: a.replicaCacheVersion}
	own.all = make([]peer.ID, 0, len(raft.Voters)+len(raft.NonVoters)+len(a.replicaCache))
	own.all = slices.AppendSeq(own.all, maps.Keys(a.replicaCache))
	if directory != nil {
		own.all = append(own.all, directory.voters[a.cfg.Region]...)
	}

	own.all = slices.AppendSeq(own.all, maps.Keys(raft.Voters))
	own.all = slices.AppendSeq(own.all, maps.Keys(raft.NonVoters))

	// Drop duplicates, and voters that the region has removed, unless the Raft configuration still lists them.
	slices.Sort(own.all)
	own.all = slices.DeleteFunc(slices.Compact(own.all), func(id peer.ID) bool {
		return directory.isRetiredBy(id, a.cfg.Region) && a.configuredRole(id, directory, raft, hasRaft) < ReadReplica
	})
	for _, id := range own.all {
		switch a.configuredRole(id, directory, raft, hasRaft) {
		case Voter:
			own.voters = append(own.voters, id)
		case Foreign: // an invited replica that the document now lists as a voter of another region
		default:
			own.replicas = append(own.replicas, id)
		}
	}

	a.nodesCache = own
	return own
}

// configuredRole returns a peer's role according to the Raft configuration and the federation document alone, or
// [Unauthorized] if neither lists it. Without a Raft configuration, the voters in the document count as current.
func (a *Access) configuredRole(p peer.ID, directory *Directory, raft RaftPeers, hasRaft bool) Role {
	if hasRaft {
		if _, ok := raft.Voters[p]; ok {
			return Voter
		}
		if _, ok := raft.NonVoters[p]; ok {
			return ReadReplica
		}
	}

	if directory == nil {
		return Unauthorized
	}

	entry := directory.peers[p]
	switch {
	case len(entry.regions) == 0:
		return Unauthorized
	case entry.regions[0] != a.cfg.Region:
		return Foreign
	case hasRaft:
		// The document lists it as a voter, but the Raft configuration does not, and that takes precedence.
		return ReadReplica
	default:
		return Voter
	}
}

// ForeignVoter is a voter of other regions, according to their histories or ledgers.
//
// A node votes in one region, but a region can list any key as a voter. The ledgers don't show which of several regions
// is right. So the key counts for each of them, and no region can take a voter from another by listing it too. Where
// the region matters, the node itself must state and prove it.
type ForeignVoter struct {
	Regions   []string // in the order of the document; at least one
	Addresses []string // multiaddrs without /p2p
}

// ForeignRegions returns all other regions in the federation document, in its order.
func (a *Access) ForeignRegions() (names []string) {
	if d := a.Document(); d != nil {
		for i := range d.Regions {
			if d.Regions[i].Name != a.cfg.Region {
				names = append(names, d.Regions[i].Name)
			}
		}
	}
	return names
}

// foreignRegionCount returns the number of other regions.
func (a *Access) foreignRegionCount() int {
	if directory := a.directory.Load(); directory != nil {
		return len(directory.document.Regions) - 1
	}
	return 0
}

// ForeignVoters returns the voters of another region according to the federation document, the verified changes of its
// voters, and this node's copy of its ledger, sorted. There are at most [federation.VotersMax].
func (a *Access) ForeignVoters(region string) []peer.ID {
	return a.foreignVotersByRegion(region)[region]
}

// foreignVotersByRegion returns the sorted voters of several other regions, like [Access.ForeignVoters]. It is cheaper
// than one call per region, because it scans the voters in this node's copies of their ledgers only once.
func (a *Access) foreignVotersByRegion(regions ...string) map[string][]peer.ID {
	directory := a.directory.Load()
	voters := directory.votersWithMirrors(a.cfg.Foreign(), regions...)
	delete(voters, a.cfg.Region)

	// Another region can list any key as its voter, even a node of this region. That node keeps its own role, so drop
	// it here.
	for region, ids := range voters {
		voters[region] = slices.DeleteFunc(slices.Clone(ids), func(id peer.ID) bool {
			inDocument := directory != nil && slices.Contains(directory.peers[id].regions, region)
			return !inDocument && a.Role(id) != Foreign
		})
	}
	return voters
}

// ForeignPeers returns the voters of another region in the order in which this node should use them: connected ones
// first. The order differs between nodes, to spread the load.
func (pm *PeerManager) ForeignPeers(region string) []peer.ID {
	ids := pm.foreignDialOrder(region, pm.access.ForeignVoters(region), pm.ownVoters())
	connected := slices.DeleteFunc(slices.Clone(ids), func(id peer.ID) bool { return !pm.network.isConnected(id) })
	others := slices.DeleteFunc(ids, func(id peer.ID) bool { return slices.Contains(connected, id) })
	return append(connected, others...)
}
