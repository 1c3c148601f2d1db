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
	a.changes = byRegion
	a.listed.Store(a.directory(a.Document()))
}

// OwnVoterChanges returns what is known about this node's region. The caller must not change it.
func (a *Access) OwnVoterChanges() VoterChanges {
	if l := a.listed.Load(); l != nil {
		return l.own
	}
	return VoterChanges{}
}

// directory indexes a document together with the changes of voters. The caller holds mu.
func (a *Access) directory(d *federation.Document) *Directory {
	shared := a.cfg.Directory(d)
	if len(a.changes) == 0 {
		return shared
	}

	l := &Directory{
		document: d,
		roles:    maps.Clone(shared.roles),
		voters:   maps.Clone(shared.voters),
		later:    map[peer.ID]ForeignVoter{},
		retired:  map[peer.ID][]string{},
	}

	for _, r := range d.Regions {
		changes := a.changes[r.Name]

		// The other regions have replaced or readmitted the region since, and their document says with which voters.
		if changes.Generation < r.Generation && len(d.Regions) > 1 {
			founds := func(id peer.ID) bool { return slices.Contains(shared.voters[r.Name], id) }
			changes.Voters = nil
			changes.Retired = slices.DeleteFunc(slices.Clone(changes.Retired), founds)
		}
		l.add(r.Name, changes, r.Name == a.cfg.Region)
	}
	return l
}

func (l *Directory) add(region string, changes VoterChanges, own bool) {
	for _, id := range changes.Retired {
		l.retired[id] = append(l.retired[id], region)
		if i := slices.Index(l.voters[region], id); i >= 0 {
			l.voters[region] = slices.Delete(slices.Clone(l.voters[region]), i, i+1)
			l.roles[id] = listedPeer{addresses: l.roles[id].addresses}
		}
	}

	for _, id := range slices.Sorted(maps.Keys(changes.Voters)) {
		v := l.later[id]
		v.Addresses = append(v.Addresses, changes.Voters[id]...)
		if !own {
			l.voters[region] = withVoter(l.voters[region], id)
		}
		if !own && slices.Contains(l.voters[region], id) {
			v.Regions = append(v.Regions, region)
		}
		l.later[id] = v
	}

	if own {
		l.own = changes
	}
}

// withVoter adds a voter to the sorted voters of another region, unless the region has [federation.VotersMax] already.
// Every voter that the document does not list gets its role here, because each voter has a share of this node's
// streams and connections. The argument is not changed.
func withVoter(voters []peer.ID, id peer.ID) []peer.ID {
	at, listed := slices.BinarySearch(voters, id)
	if listed || len(voters) >= federation.VotersMax {
		return voters
	}
	return slices.Insert(slices.Clone(voters), at, id)
}

// laterVoters returns the voters according to the histories. The directory may be nil.
func (l *Directory) laterVoters() map[peer.ID]ForeignVoter {
	if l == nil {
		return nil
	}
	return l.later
}

// Removed reports whether a peer is an unauthorized peer because this node's region has removed it from its voters.
func (a *Access) Removed(p peer.ID) bool {
	return a.listed.Load().retiredBy(p, a.cfg.Region) && a.Role(p) == Unauthorized
}

// DisconnectRetired closes the connections to keys that were retired since its last call, and with them the streams in
// both directions. Such a node may connect again, to learn of its removal.
func (k *PeerManager) DisconnectRetired() {
	for id := range k.access.listed.Load().retired {
		if !k.access.retired(id) {
			k.cutOff.Delete(id) // Raft still needs it
		} else if _, done := k.cutOff.LoadOrStore(id, true); !done {
			k.network.disconnect(id)
		}
	}
}

// VotersChanged makes the peer manager choose its connections again.
func (k *PeerManager) VotersChanged() {
	k.stale.Store(true)
	k.wake()
}

// lostVoters returns the removed voters that a voter of a recovered region looks for. If they still run, the region
// exists twice. The caller holds mu.
func (k *PeerManager) lostVoters() []peer.ID {
	own := k.access.OwnVoterChanges()
	if !own.Recovered || !k.targets.voter {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(own.Retired), func(id peer.ID) bool { return !k.hasAddress(id) })
}

// checkMentioned reports a record that calls a peer a voter, although this node does not know it as one.
func (k *PeerManager) checkMentioned(by, id peer.ID, r *PeerRecord) {
	if r.Role != Voter.String() && r.Role != Foreign.String() {
		return
	}
	if !k.access.retired(id) {
		k.cfg.Histories.Mentioned(by, id, r.Region, usable(r.Addresses, nil))
	}
}
