package status

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// AddNodes asks the other voters for their status and survey, and adds them to this node's status, with the list of the
// region's nodes.
func (rp *Reporter) AddNodes(ctx context.Context, s *wire.Status) error {
	vitals := rp.fetchSurveys(ctx)
	addSigners(s, rp.findSigners(vitals))
	vitals = addSurveyedVoters(s, vitals)
	rp.addVoterStatus(s, vitals)

	voters, err := rp.voterNodes(s, vitals)
	if err != nil {
		return err
	}
	replicas, err := rp.readReplicaNodes(s)
	if err != nil {
		return err
	}

	listed := firstReadReplicas(replicas, s.NodeKey)
	rp.markOutOfSync(s, listed)
	s.NodesOmitted = len(replicas) - len(listed)
	s.Nodes = slices.Concat(voters, listed)
	return nil
}

func compareByName(a, b wire.NodeStatus) int { return cmp.Compare(a.Name, b.Name) }

// voterNodes returns the present and future voters by name.
func (rp *Reporter) voterNodes(status *wire.Status, vitals []peerStatus) ([]wire.NodeStatus, error) {
	var nodes []wire.NodeStatus
	for i := range status.Voters {
		voter := &status.Voters[i]
		id, err := peer.Decode(voter.PeerID)
		if err != nil {
			return nil, err
		}
		node, err := rp.describeNode(status, id, voter.Name, voter.Suffrage)
		if err != nil {
			return nil, err
		}

		// A node that does not vote shows a voter's address for --join. The ledger has none, or the one that the voter
		// had when it was added.
		if status.Role != wire.RoleVoter || status.Removed {
			voter.Addresses = latestFirst(rp.PeerManager.Peer(id).Addresses, voter.Addresses)
		}

		// Only what a voter has just said, or failed to say, counts. Its last heartbeat may be a minute old.
		responded := slices.IndexFunc(vitals, func(v peerStatus) bool { return v.peer == id && v.NodeStatus != nil })
		leads := false
		switch {
		case responded >= 0:
			node.State = wire.NodeUp
			node.Entries = vitals[responded].Entries
			node.Version = vitals[responded].Version
			leads = vitals[responded].Role == raft.Leader.String()
		case voter.Silent:
			node.State = wire.NodeDown
			node.Entries = 0
		case id != rp.Host.ID() && (status.Role != wire.RoleVoter || !status.Ready):
			node.State = wire.NodeUnknown
			node.Entries = 0
		}

		// A voter knows its leader from Raft. A read replica has only the word of others.
		if status.Role == wire.RoleVoter {
			leads = voter.Leader
		}
		node.Leader = leads && node.State == wire.NodeUp
		nodes = append(nodes, node)
	}

	slices.SortFunc(nodes, compareByName)
	return nodes, nil
}

// latestFirst returns the addresses that this node knows of a voter, best first, and then the other listed ones.
func latestFirst(known, listed []string) []string {
	addresses := append([]string{}, known...)
	for _, address := range listed {
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// readReplicaNodes returns the read replicas that the ledger admits, even if they have never run, and those that are
// connected without a grant.
func (rp *Reporter) readReplicaNodes(status *wire.Status) ([]wire.NodeStatus, error) {
	var grants []grant.Grant
	err := rp.readIfOpen(func(v *fsm.View) (err error) {
		grants, err = rp.replicas.load(v)
		return err
	})
	if err != nil {
		return nil, err
	}

	names := map[peer.ID]string{rp.Host.ID(): status.Node}
	heard := slices.DeleteFunc(rp.Liveness.Neighbors(), func(p members.Peer) bool {
		return p.Role != p2p.ReadReplica.String() || stateOf(&p) == wire.NodeUnknown
	})
	for text, claimed := range nodeNames(rp.Roster.ByID()).claimedNames(heard, status.Node) {
		id, err := peer.Decode(text)
		if err != nil {
			return nil, err
		}
		names[id] = claimed
	}

	// The name in the ledger replaces the one that a node claims.
	now := rp.Wall().UnixMilli()
	for i := range grants {
		if grants[i].RoleAt(now) == grant.ReadReplica {
			names[p2p.PeerID(grants[i].Key)] = grants[i].Name
		}
	}

	var nodes []wire.NodeStatus
	for id, name := range names {
		isVoter := slices.ContainsFunc(status.Voters, func(v wire.VoterStatus) bool { return v.PeerID == id.String() })
		wasVoter := id == rp.Host.ID() && status.Role == wire.RoleVoter
		if isVoter || wasVoter {
			continue
		}

		node, err := rp.describeNode(status, id, name, wire.RoleReadReplica)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

// markOutOfSync compares the size in each other read replica's last heartbeat with the ledger. A heartbeat has no
// root, so a fork shows only as a size that does not follow the region's.
func (rp *Reporter) markOutOfSync(status *wire.Status, replicas []wire.NodeStatus) {
	heard := map[string]members.Peer{} // by node key
	for _, p := range rp.Liveness.Neighbors() {
		key, _ := nodeNames{}.lookup(p.ID)
		heard[key] = p
	}

	// The size is read after the heartbeats. Even so, a read replica can be ahead of any node but the leader.
	size := rp.ledgerSize()
	leads := status.Raft.Leader == status.NodeKey

	for i := range replicas {
		node := &replicas[i]
		last, ok := heard[node.NodeKey]
		if !ok || node.Entries == 0 || node.NodeKey == status.NodeKey {
			continue
		}

		lagMillis := rp.ageOfEntry(node.Entries) - max(0, status.ClockMillis)
		lagMillis -= time.Since(time.UnixMilli(last.SeenMillis)).Milliseconds()
		node.OutOfSync = (leads && node.Entries > size) || lagMillis > wire.MirrorLagMax.Milliseconds()
	}
}

// firstReadReplicas returns those that fit into a status, by name. It prefers this node, and those that are not up.
func firstReadReplicas(nodes []wire.NodeStatus, ownKey string) []wire.NodeStatus {
	rank := func(n wire.NodeStatus) int {
		if n.NodeKey == ownKey {
			return -1
		}
		return slices.Index([]string{wire.NodeDown, wire.NodeUnknown, wire.NodeUp}, n.State)
	}
	slices.SortFunc(nodes, func(a, b wire.NodeStatus) int { return cmp.Or(rank(a)-rank(b), compareByName(a, b)) })

	first := nodes[:min(len(nodes), wire.ListedReadReplicasMax)]
	slices.SortFunc(first, compareByName)
	return first
}

// describeNode returns what this node knows about itself, or about another node from heartbeats and connections.
func (rp *Reporter) describeNode(s *wire.Status, id peer.ID, name, role string) (wire.NodeStatus, error) {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return wire.NodeStatus{}, err
	}

	node := wire.NodeStatus{Fingerprint: connect.Fingerprint(key), NodeKey: key.String(), Role: role}
	node.Name = cmp.Or(name, node.Fingerprint)
	if id == rp.Host.ID() {
		node.State = wire.NodeUp
		node.Entries = s.Ledger.Size
		node.Version = s.Program
		return node, nil
	}

	heard := rp.Liveness.Neighbor(id)
	node.State = stateOf(&heard)
	if node.State == wire.NodeUp {
		node.Entries = int64(min(heard.Entries, math.MaxInt64))
		node.Version = heard.Version
	}
	return node, nil
}

// stateOf returns the [wire.NodeStatus.State] of another node.
func stateOf(p *members.Peer) string {
	isUnheard := p.State == members.Unknown.String()
	switch {
	case p.State == members.Alive.String(), isUnheard && p.Connected:
		return wire.NodeUp
	case isUnheard:
		return wire.NodeUnknown
	default:
		return wire.NodeDown
	}
}

const grantsAtATime = 1000

// replicaGrants has the grants of nodes. A region can have many other grants, and clients ask for the status often, so
// the ledger is read only after a grant has changed. It is safe for concurrent use.
type replicaGrants struct {
	mu      sync.Mutex // held while reading
	version int64      // see [fsm.View.AccessVersion]
	grants  []grant.Grant
}

// load returns the grants with which a node may be a read replica. The caller must not change them.
func (r *replicaGrants) load(v *fsm.View) ([]grant.Grant, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.version == v.AccessVersion() {
		return r.grants, nil
	}

	var found []grant.Grant
	for after := ""; ; {
		page, err := v.Registry().Grants(after, grantsAtATime)
		if err != nil {
			return nil, err
		}
		if len(page) == 0 {
			break
		}

		after = page[len(page)-1].Name
		found = append(found, slices.DeleteFunc(page, func(g grant.Grant) bool {
			return g.RoleAt(g.CreatedMillis) != grant.ReadReplica
		})...)
	}

	r.version = v.AccessVersion()
	r.grants = found
	return found, nil
}
