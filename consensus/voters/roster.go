package voters

import (
	"errors"
	"maps"
	"math"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// Roster knows the voters and clients of a node's region. It combines four sources that may differ for a while: the
// federation document, the region's signed voter history, the ledger and Raft's configuration. All exported fields are
// required. It is safe for concurrent use.
type Roster struct {
	Self     peer.ID
	Region   string
	State    fsm.ViewOpener
	Document func() *federation.Document
	Raft     func() *region.Region   // nil while the node is a read replica
	Changes  func() p2p.VoterChanges // [p2p.Access.OwnVoterChanges]

	cachedPeers atomic.Pointer[p2p.RaftPeers] // as of the last Refresh
}

// RaftPeers returns the region's voters and non-voters as of the last [Roster.Refresh], or false if none are known yet.
// It implements [p2p.AccessConfig.Raft].
func (ro *Roster) RaftPeers() (p2p.RaftPeers, bool) {
	if p := ro.cachedPeers.Load(); p != nil {
		return *p, true
	}
	return p2p.RaftPeers{}, false
}

// Refresh recomputes the peers that may use Raft with this node, [Roster.RaftPeers]. It combines Raft's configuration,
// the ledger, and the voter history, the signed list of the operators' changes to the voters. It keeps the previous
// result if they name no voter. It returns the voters that the ledger lists.
func (ro *Roster) Refresh() []registry.Voter {
	var voters, nonVoters []peer.ID
	if r := ro.Raft(); r != nil {
		for _, s := range r.Configuration().Servers {
			id, err := peer.Decode(string(s.ID))
			if err != nil {
				continue // not a bizra node
			}
			if s.Suffrage == raft.Voter {
				voters = append(voters, id)
			} else {
				nonVoters = append(nonVoters, id)
			}
		}
		// After a restart, a newly added voter may not have a Raft configuration yet, and the federation document may
		// not list the current voters. Senders are the voters that it was told about when it was added.
		for _, s := range r.Senders() {
			if id, err := peer.Decode(string(s)); err == nil {
				voters = append(voters, id)
			}
		}
	}

	// A new voter can become the leader before this node's Raft configuration has it.
	listed := ro.listedVoters()
	desired := ro.desiredVoterIDs(listed)
	voters = append(voters, desired...)

	// A read replica that is about to become a voter may get the region's signing keys from the very voter that it
	// replaces, so it keeps the previous voters.
	if last, ok := ro.RaftPeers(); ok && ro.Raft() == nil && slices.Contains(desired, ro.Self) {
		voters = slices.AppendSeq(voters, maps.Keys(last.Voters))
	}

	if len(voters) > 0 {
		ro.cachedPeers.Store(new(p2p.NewRaftPeers(voters, nonVoters)))
	}
	return listed
}

// desiredVoterIDs returns the voters that the operators have chosen: those in the voter history, the signed list of
// their changes that peers pass on, and those in listed, from the ledger, that the history has not removed. The result
// may contain duplicates.
func (ro *Roster) desiredVoterIDs(listed []registry.Voter) []peer.ID {
	changes := ro.Changes()
	ids := slices.Collect(maps.Keys(changes.Voters))
	for _, v := range listed {
		// A ledger that is catching up can list voters that were removed long ago.
		if id := p2p.PeerID(v.NodeKey); !slices.Contains(changes.Retired, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Listed returns the voters that the ledger lists. There are none before the first entry.
func (ro *Roster) Listed() (ids []peer.ID) {
	for _, v := range ro.listedVoters() {
		ids = append(ids, p2p.PeerID(v.NodeKey))
	}
	return ids
}

// KnownVoter reports whether the operators have made a server a voter, according to the ledger or the signed history of
// their changes, whatever Raft's configuration says. It implements [region.Config.KnownVoter].
func (ro *Roster) KnownVoter(id raft.ServerID) bool {
	p, err := peer.Decode(string(id))
	return err == nil && slices.Contains(ro.desiredVoterIDs(ro.listedVoters()), p)
}

// OtherVoters returns the other voters of the region, from [Roster.RaftPeers], or from the federation document if there
// are none yet.
func (ro *Roster) OtherVoters() (ids []peer.ID) {
	if p, ok := ro.RaftPeers(); ok {
		// A read replica calls this for every frame of ledger entries, so the list is allocated only once.
		ids = slices.AppendSeq(make([]peer.ID, 0, len(p.Voters)), maps.Keys(p.Voters))
	} else if own, ok := ro.Document().Region(ro.Region); ok {
		for _, v := range own.Voters {
			ids = append(ids, p2p.PeerID(v.NodeKey))
		}
	}

	return ro.withoutSelf(ids)
}

// withoutSelf removes this node from ids, in place.
func (ro *Roster) withoutSelf(ids []peer.ID) []peer.ID {
	return slices.DeleteFunc(ids, func(id peer.ID) bool { return id == ro.Self })
}

// IsClient reports whether a peer may submit proofs and use the HTTP API over libp2p: a registered agent, a login,
// which is a person's key for connecting to the region, or anyone if registration is open. A key that only signs for an
// operator or an approver is none of these.
func (ro *Roster) IsClient(p peer.ID) bool {
	doc := ro.Document()
	key, err := p2p.NodeKey(p)
	if doc == nil || err != nil {
		return false
	}
	if doc.Constitution.Limits.OpenRegistration {
		return true
	}

	now := time.Now().UnixMilli()
	isClient, err := fsm.Query(ro.State, func(v *fsm.View) (bool, error) {
		if agent, err := v.Registry().AgentByKey(key); err == nil && agent.ActsWith(key, now) {
			return true, nil
		}

		// A grant is the ledger's record of a key's role, which can expire or be revoked.
		keyGrant, err := v.Registry().GrantByKey(key)
		if err != nil {
			return false, err
		}
		return keyGrant.IsLogin() && keyGrant.RoleAt(now) != "", nil
	})
	return err == nil && isClient
}

// Ended returns [p2p.ErrAccessRevoked] or [p2p.ErrAccessExpired] if the peer's key once had access to the region, and
// otherwise nil, so that a refused peer can be told why. It implements [p2p.AccessConfig.Ended].
func (ro *Roster) Ended(p peer.ID) error {
	// After an error, the state is "", and the peer is refused without a reason.
	state, _ := fsm.Query(ro.State, func(v *fsm.View) (grant.State, error) {
		key, err := p2p.NodeKey(p)
		if err != nil {
			return "", err
		}
		if agent, err := v.Registry().AgentByKey(key); err == nil && agent.RevokedMillis != 0 {
			return grant.Revoked, nil
		}

		// A grant is the ledger's record of a key's access. It lapses if its lease is not renewed.
		keyGrant, err := v.Registry().GrantByKey(key)
		if err != nil {
			return "", err
		}
		return keyGrant.StateAt(time.Now().UnixMilli()), nil
	})

	switch state {
	case grant.Revoked:
		return p2p.ErrAccessRevoked
	case grant.Expired, grant.Lapsed:
		return p2p.ErrAccessExpired
	default:
		return nil
	}
}

// OtherListed returns the other voters that the ledger lists. It is available before Raft starts.
func (ro *Roster) OtherListed() []peer.ID { return ro.withoutSelf(ro.Listed()) }

// OtherUnretired returns the other voters that the ledger lists, without those that the voter history, the signed list
// of the operators' changes, shows to be removed. After a restart, the ledger may be behind, and still list a voter
// that was removed because its keys were stolen.
func (ro *Roster) OtherUnretired() []peer.ID {
	listed := ro.Listed()

	// The store is not synced to disk, so a crash in a region's first seconds can leave the ledger empty until a leader
	// commits again. Use the region's initial voters then.
	if len(listed) == 0 {
		listed = ro.bootstrapVoters()
	}

	retired := ro.Changes().Retired
	return slices.DeleteFunc(ro.withoutSelf(listed), func(id peer.ID) bool { return slices.Contains(retired, id) })
}

// bootstrapVoters returns the voters that started the region, from the federation document, if this node is one of them
// and the region was never recovered from a disaster (its generation is 0). Otherwise it returns nil.
func (ro *Roster) bootstrapVoters() (ids []peer.ID) {
	own, ok := ro.Document().Region(ro.Region)

	// A voter that joined after a recovery must not compare its empty ledger with those of the bootstrap voters.
	if !ok || own.Generation != 0 {
		return nil
	}

	for _, voter := range own.Voters {
		ids = append(ids, p2p.PeerID(voter.NodeKey))
	}
	if !slices.Contains(ids, ro.Self) {
		return nil
	}
	return ids
}

// listedVoters returns the voters that the ledger lists, or none if it cannot be read.
func (ro *Roster) listedVoters() []registry.Voter {
	voters, _ := fsm.Query(ro.State, (*fsm.View).Voters)
	return voters
}

// ByID returns the voters of all regions in the federation document, by peer ID. The document has only a region's
// initial voters, so it adds the current ones of this region from the ledger.
func (ro *Roster) ByID() map[string]federation.Voter {
	byID := map[string]federation.Voter{}
	for _, r := range ro.Document().Regions {
		for _, v := range r.Voters {
			byID[p2p.PeerID(v.NodeKey).String()] = v
		}
	}
	for _, v := range ro.listedVoters() {
		byID[p2p.PeerID(v.NodeKey).String()] = federation.Voter{
			Name:      v.Name,
			NodeKey:   v.NodeKey,
			Addresses: v.Addresses,
		}
	}
	return byID
}

// Name returns the name of a voter, or "".
func (ro *Roster) Name(p peer.ID) string { return ro.ByID()[p.String()].Name }

// LeaderFirst returns the other voters of this region, the leader first.
func (ro *Roster) LeaderFirst() []peer.ID {
	r := ro.Raft()
	if r == nil {
		return nil
	}
	leader := r.LeaderID()
	ids := ro.withoutSelf(RaftVoters(r.Configuration()))
	if i := slices.IndexFunc(ids, func(id peer.ID) bool { return id.String() == string(leader) }); i > 0 {
		return slices.Concat(ids[i:i+1], ids[:i], ids[i+1:])
	}
	return ids
}

// ErrRemoved is returned by a voter that an operator has removed.
var ErrRemoved = errors.New("this node was removed from its region's voters: stop it and destroy its disk, " +
	"which contains the region's keys")

// Removed reports whether this node was removed from the voters: it knows no leader, and the ledger or the signed
// history of voter changes excludes it. A voter that was just added is not removed even if its ledger does not list it
// yet. It is recognized by [region.Region.Senders], the voters that may replicate to it until its Raft configuration
// lists it.
func (ro *Roster) Removed(r *region.Region) bool {
	return r.LeaderID() == "" && len(r.Senders()) == 0 && ro.isUnlisted()
}

// isUnlisted reports whether the ledger lists voters but not this node, or the signed history of voter changes shows
// that it was removed.
func (ro *Roster) isUnlisted() bool {
	voters := ro.Listed()
	return (len(voters) > 0 && !slices.Contains(voters, ro.Self)) || slices.Contains(ro.Changes().Retired, ro.Self)
}

// CanCatchUp returns an error if there is no point in waiting for this voter to catch up: the region is not
// bootstrapped, or has removed it.
func (ro *Roster) CanCatchUp() error {
	switch r := ro.Raft(); {
	case r == nil: // Raft is not running
	case r.Phase() == region.PhaseBootstrap:
		return region.ErrNotBootstrapped
	case ro.Removed(r):
		return ErrRemoved
	}
	return nil
}

// Staleness returns how stale this voter's state may be: 0 on the leader, and otherwise the time since its last contact
// with the leader. It is the maximum duration for a voter that is no longer listed.
func (ro *Roster) Staleness(r *region.Region) time.Duration {
	switch {
	case r.IsLeader():
		return 0
	case ro.isUnlisted():
		return math.MaxInt64 // so that the nodes that follow this one choose another
	}
	return time.Since(r.Status().LastContact)
}

// History returns whether this node has been added to Raft, and whether it has ever been a voter, in which case it must
// not be added again under the same ID. isBootstrapVoter is true if its data directory was created for a voter, and not
// for a read replica. dir is the directory of its Raft log.
func (ro *Roster) History(isBootstrapVoter bool, dir string) (RaftHistory, error) {
	if isBootstrapVoter {
		return RaftVoted, nil
	}

	r := ro.Raft()
	if r == nil {
		_, err := os.Stat(dir)
		if os.IsNotExist(err) {
			return RaftNone, nil
		}
		// Raft is not running, so the log in dir cannot be inspected.
		return RaftUnknown, err
	}

	if slices.Contains(RaftVoters(r.Configuration()), ro.Self) {
		return RaftVoted, nil
	}
	return RaftAdded, nil
}
