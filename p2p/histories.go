package p2p

import (
	"maps"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/federation"
)

// Histories finds out who votes in each region, from what peers say when they connect. Package discover implements it,
// and reports to [Access.SetVoterChanges]. Its methods must not block.
type Histories interface {
	// Summary identifies the history that this voter can prove. It is nil if the document has its region's voters.
	Summary() []byte
	// Shown is called with a peer's summary, and the region that the peer claims.
	Shown(by peer.ID, region string, summary []byte)
	// Mentioned is called when a peer names a voter that this node does not know.
	Mentioned(by, voter peer.ID, region string, addresses []string)
	// Found is called when a read replica reaches no voter, and another node has the address of one. There is at least
	// one address, and the first is the one that responded.
	Found(id peer.ID, addresses []string)
}

type noHistories struct{}

func (noHistories) Summary() []byte                              { return nil }
func (noHistories) Shown(peer.ID, string, []byte)                {}
func (noHistories) Mentioned(peer.ID, peer.ID, string, []string) {}
func (noHistories) Found(peer.ID, []string)                      {}

// VoterChanges is the verified result of a region's history of voters.
type VoterChanges struct {
	Generation int64                // of the region
	Recovered  bool                 // the region has continued from one disk
	Voters     map[peer.ID][]string // with their addresses
	Retired    []peer.ID            // the removed voters
}

// SetVoterChanges replaces what is known about the regions whose voters have changed. The caller must not change it
// afterward. There must be a document.
func (a *Access) SetVoterChanges(byRegion map[string]VoterChanges) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.voterChanges = byRegion
	a.directory.Store(a.buildDirectory(a.Document()))
}

// OwnVoterChanges returns what is known about this node's region. The caller must not change it.
func (a *Access) OwnVoterChanges() VoterChanges {
	if directory := a.directory.Load(); directory != nil {
		return directory.ownChanges
	}
	return VoterChanges{}
}

// buildDirectory indexes a document together with the changes of voters. The caller holds mu.
func (a *Access) buildDirectory(document *federation.Document) *Directory {
	shared := a.cfg.Directory(document)
	if len(a.voterChanges) == 0 {
		return shared
	}

	directory := &Directory{
		document:      document,
		peers:         maps.Clone(shared.peers),
		voters:        maps.Clone(shared.voters),
		historyVoters: map[peer.ID]ForeignVoter{},
		retired:       map[peer.ID][]string{},
	}

	for _, r := range document.Regions {
		changes := a.voterChanges[r.Name]

		// The other regions have replaced or readmitted the region since, and their document says with which voters.
		if changes.Generation < r.Generation && len(document.Regions) > 1 {
			isBootstrapVoter := func(id peer.ID) bool { return slices.Contains(shared.voters[r.Name], id) }
			changes.Voters = nil
			changes.Retired = slices.DeleteFunc(slices.Clone(changes.Retired), isBootstrapVoter)
		}
		directory.applyVoterChanges(r.Name, changes, r.Name == a.cfg.Region)
	}
	return directory
}

func (d *Directory) applyVoterChanges(region string, changes VoterChanges, isOwnRegion bool) {
	for _, id := range changes.Retired {
		d.retired[id] = append(d.retired[id], region)
		if i := slices.Index(d.voters[region], id); i >= 0 {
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
		if !isOwnRegion && slices.Contains(d.voters[region], id) {
			voter.Regions = append(voter.Regions, region)
		}
		d.historyVoters[id] = voter
	}

	if isOwnRegion {
		d.ownChanges = changes
	}
}

// insertVoterIfRoom adds a voter to the sorted voters of another region, unless the region has [federation.VotersMax]
// already. Every voter that the document does not list gets its role here, because each voter has a share of this
// node's streams and connections. The argument is not changed.
func insertVoterIfRoom(voters []peer.ID, id peer.ID) []peer.ID {
	at, listed := slices.BinarySearch(voters, id)
	if listed || len(voters) >= federation.VotersMax {
		return voters
	}
	return slices.Insert(slices.Clone(voters), at, id)
}

// votersFromHistories returns the voters according to the histories. The directory may be nil.
func (d *Directory) votersFromHistories() map[peer.ID]ForeignVoter {
	if d == nil {
		return nil
	}
	return d.historyVoters
}

// Removed reports whether a peer is an unauthorized peer because this node's region has removed it from its voters.
func (a *Access) Removed(p peer.ID) bool {
	return a.directory.Load().isRetiredBy(p, a.cfg.Region) && a.Role(p) == Unauthorized
}

// DisconnectRetired closes the connections to keys that were retired since its last call, and with them the streams in
// both directions. Such a node may connect again, to learn of its removal.
func (pm *PeerManager) DisconnectRetired() {
	for id := range pm.access.directory.Load().retired {
		if !pm.access.isRetired(id) {
			pm.disconnectedRetired.Delete(id) // Raft still needs it
		} else if _, done := pm.disconnectedRetired.LoadOrStore(id, true); !done {
			pm.network.disconnect(id)
		}
	}
}

// VotersChanged makes the peer manager choose its connections again.
func (pm *PeerManager) VotersChanged() {
	pm.targetsStale.Store(true)
	pm.wake()
}

// lostVoters returns the removed voters that a voter of a recovered region looks for. If they still run, the region
// exists twice. The caller holds mu.
func (pm *PeerManager) lostVoters() []peer.ID {
	own := pm.access.OwnVoterChanges()
	if !own.Recovered || !pm.targets.isVoter {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(own.Retired), func(id peer.ID) bool { return !pm.hasAddress(id) })
}

// reportUnknownVoter reports a record that calls a peer a voter, although this node does not know it as one.
func (pm *PeerManager) reportUnknownVoter(from, id peer.ID, record *PeerRecord) {
	if record.Role != Voter.String() && record.Role != Foreign.String() {
		return
	}
	if !pm.access.isRetired(id) {
		pm.cfg.Histories.Mentioned(from, id, record.Region, filterDialable(record.Addresses, nil))
	}
}
