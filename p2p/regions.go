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
	roles    map[peer.ID]listedPeer
	voters   map[string][]peer.ID // by region, sorted; of other regions, also those of their histories

	// From the histories of voters; empty in a shared directory.
	later   map[peer.ID]ForeignVoter // voters; those of this node's region have only addresses
	retired map[peer.ID][]string     // the regions that have removed a voter
	own     VoterChanges
}

type listedPeer struct {
	regions   []string // one, or none after its removal
	addresses []string // that can be dialed
}

// NewDirectory indexes a document. The caller must not change the document afterward.
func NewDirectory(d *federation.Document) *Directory {
	directory := &Directory{
		document: d,
		roles:    make(map[peer.ID]listedPeer),
		voters:   make(map[string][]peer.ID),
	}

	for _, r := range d.Regions {
		for _, v := range r.Voters {
			id := PeerID(v.NodeKey)
			directory.roles[id] = listedPeer{regions: []string{r.Name}, addresses: usable(v.Addresses, nil)}
			directory.voters[r.Name] = append(directory.voters[r.Name], id)
		}

		slices.Sort(directory.voters[r.Name])
	}

	return directory
}

// votersOf returns the voters of a region. The directory may be nil.
func (l *Directory) votersOf(region string) []peer.ID {
	if l == nil {
		return nil
	}
	return l.voters[region]
}

// retiredBy reports whether a region has retired the peer's key. The directory may be nil.
func (l *Directory) retiredBy(p peer.ID, region string) bool {
	return l != nil && slices.Contains(l.retired[p], region)
}

// retired reports whether a peer is an unauthorized peer because its key is retired.
func (a *Access) retired(p peer.ID) bool {
	l := a.listed.Load()
	return l != nil && len(l.retired[p]) > 0 && a.Role(p) == Unauthorized
}

// claims returns the other regions whose histories or ledgers make the peer a voter. The caller must not change the
// result.
func (a *Access) claims(p peer.ID) []string {
	directory := a.listed.Load()
	regions := directory.laterVoters()[p].Regions
	mirrored := a.cfg.Foreign()
	for _, region := range mirrored[p].Regions {
		if slices.Contains(regions, region) {
			continue
		}

		// A mirror rarely lists other voters than the directory, so it is rarely searched.
		known := slices.Contains(directory.votersOf(region), p)
		if known || slices.Contains(directory.withMirrored(mirrored, region)[region], p) {
			regions = append(slices.Clip(regions), region)
		}
	}
	return regions
}

// withMirrored returns the voters of other regions, sorted. Those that only a mirror lists get the places that the
// document and the history leave free. A mirror that is behind, or that a thief has forged, may still list a retired
// key. The directory may be nil. The caller must not change the lists.
func (l *Directory) withMirrored(mirrored map[peer.ID]ForeignVoter, regions ...string) map[string][]peer.ID {
	voters := make(map[string][]peer.ID, len(regions))
	for _, region := range regions {
		voters[region] = l.votersOf(region)
	}

	extra := map[string][]peer.ID{}
	for id, voter := range mirrored {
		for _, region := range voter.Regions {
			known, asked := voters[region]
			if asked && !slices.Contains(known, id) && !l.retiredBy(id, region) {
				extra[region] = append(extra[region], id)
			}
		}
	}

	for region, ids := range extra {
		slices.Sort(ids) // so that every call chooses the same ones
		for _, id := range ids {
			voters[region] = withVoter(voters[region], id)
		}
	}
	return voters
}

// ownRegion caches the nodes of this region, together with the inputs that it was computed from.
type ownRegion struct {
	all, voters, members []peer.ID // sorted

	listed     *Directory
	raft       RaftPeers
	known      bool // whether there was a Raft configuration
	admissions uint64
}

// valid reports whether the inputs are unchanged. The caller holds the mutex of a.
func (o *ownRegion) valid(a *Access, listed *Directory, raft RaftPeers, known bool) bool {
	if o == nil || o.listed != listed || o.admissions != a.admissions {
		return false
	}
	return o.known == known && maps.Equal(o.raft.Voters, raft.Voters) && maps.Equal(o.raft.NonVoters, raft.NonVoters)
}

// OwnRegion returns the nodes of this region, sorted: Raft's voters and non-voters, the voters in the document, and
// admitted read replicas. The caller must not change the result.
func (a *Access) OwnRegion() []peer.ID { return a.ownRegion().all }

// ownRegion returns the nodes of this region by role. It computes them again only if an input has changed.
func (a *Access) ownRegion() *ownRegion {
	raft, known := a.cfg.Raft()
	a.mu.Lock()
	defer a.mu.Unlock()

	listed := a.listed.Load()
	if a.own.valid(a, listed, raft, known) {
		return a.own
	}

	own := &ownRegion{listed: listed, raft: raft, known: known, admissions: a.admissions}
	own.all = make([]peer.ID, 0, len(raft.Voters)+len(raft.NonVoters)+len(a.admitted))
	own.all = slices.AppendSeq(own.all, maps.Keys(a.admitted))
	if listed != nil {
		own.all = append(own.all, listed.voters[a.cfg.Region]...)
	}

	own.all = slices.AppendSeq(own.all, maps.Keys(raft.Voters))
	own.all = slices.AppendSeq(own.all, maps.Keys(raft.NonVoters))

	slices.Sort(own.all)
	own.all = slices.DeleteFunc(slices.Compact(own.all), func(id peer.ID) bool {
		return listed.retiredBy(id, a.cfg.Region) && a.roleOf(id, listed, raft, known) < ReadReplica
	})
	for _, id := range own.all {
		switch a.roleOf(id, listed, raft, known) {
		case Voter:
			own.voters = append(own.voters, id)
		case Foreign: // was invited, and the document now lists it as a voter of another region
		default:
			own.members = append(own.members, id)
		}
	}

	a.own = own
	return own
}

// roleOf returns the role according to the Raft configuration and the document, or [Unauthorized].
func (a *Access) roleOf(p peer.ID, listed *Directory, raft RaftPeers, hasRaft bool) Role {
	if hasRaft {
		if _, ok := raft.Voters[p]; ok {
			return Voter
		}
		if _, ok := raft.NonVoters[p]; ok {
			return ReadReplica
		}
	}

	if listed == nil {
		return Unauthorized
	}

	entry := listed.roles[p]
	switch {
	case len(entry.regions) == 0:
		return Unauthorized
	case entry.regions[0] != a.cfg.Region:
		return Foreign
	case hasRaft:
		// The document lists it as a voter, but Raft does not, and Raft decides.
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

// ForeignRegions returns all other regions in the document, in its order.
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

// otherRegions returns the number of other regions.
func (a *Access) otherRegions() int {
	if l := a.listed.Load(); l != nil {
		return len(l.document.Regions) - 1
	}
	return 0
}

// ForeignVoters returns the voters of another region according to the document, its history and its ledger, sorted.
// There are at most [federation.VotersMax].
func (a *Access) ForeignVoters(region string) []peer.ID { return a.votersOf(region)[region] }

// votersOf returns the same as ForeignVoters for several regions. It reads the list of all ledgers' voters only once.
func (a *Access) votersOf(regions ...string) map[string][]peer.ID {
	directory := a.listed.Load()
	voters := directory.withMirrored(a.cfg.Foreign(), regions...)
	delete(voters, a.cfg.Region)

	// Another region can also list a node of this one, which keeps its role.
	for region, ids := range voters {
		voters[region] = slices.DeleteFunc(slices.Clone(ids), func(id peer.ID) bool {
			inDocument := directory != nil && slices.Contains(directory.roles[id].regions, region)
			return !inDocument && a.Role(id) != Foreign
		})
	}
	return voters
}

// Foreign returns the voters of another region in the order in which this node should use them: connected ones first.
// The order differs between nodes, to spread the load.
func (k *PeerManager) Foreign(region string) []peer.ID {
	ids := k.foreignOrder(region, k.access.ForeignVoters(region), k.ownVoters())
	connected := slices.DeleteFunc(slices.Clone(ids), func(id peer.ID) bool { return !k.network.connected(id) })
	others := slices.DeleteFunc(ids, func(id peer.ID) bool { return slices.Contains(connected, id) })
	return append(connected, others...)
}
