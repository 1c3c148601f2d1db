package voters

import (
	"slices"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p"
)

// operation is a kind of membership change.
type operation string

const (
	opRemove   operation = "remove"               // from Raft's configuration
	opTransfer operation = "hand over leadership" // because this node is to be removed
	opPromote  operation = "promote"              // make a non-voter a voter once it has caught up
	opAdd      operation = "add"                  // add as non-voter, and send the region's keys
)

// change is one step from Raft's configuration toward the desired voters.
type change struct {
	op    operation
	id    raft.ServerID
	voter desiredVoter // of opPromote and opAdd
}

// desiredVoter is a voter that the ledger lists, with its libp2p and Raft IDs.
type desiredVoter struct {
	registry.Voter
	peer peer.ID
	id   raft.ServerID
}

// toDesiredVoters adds the libp2p and Raft IDs, which derive from the node key, to the voters that the ledger lists.
func toDesiredVoters(voters []registry.Voter) []desiredVoter {
	desired := make([]desiredVoter, len(voters))
	for i, v := range voters {
		id := p2p.PeerID(v.NodeKey)
		desired[i] = desiredVoter{v, id, raft.ServerID(id.String())}
	}
	return desired
}

// planChanges returns the changes that lead from Raft's configuration to the desired voters, in the order in which to
// try them. Removals come before additions: a replaced node is usually dead, and every additional voter makes a
// majority harder to reach. If the leader, self, must be removed, it transfers leadership instead.
func planChanges(desired []desiredVoter, config []raft.Server, self raft.ServerID) []change {
	// An empty list means that the state is not loaded yet, not that all voters should be removed.
	if len(desired) == 0 || len(config) == 0 {
		return nil
	}

	isDesired := func(id raft.ServerID) bool {
		return slices.ContainsFunc(desired, func(voter desiredVoter) bool { return voter.id == id })
	}
	var removeNonVoters, removeVoters, transfer, promote, add []change
	for _, s := range config {
		switch {
		case isDesired(s.ID):
		case s.Suffrage != raft.Voter:
			removeNonVoters = append(removeNonVoters, change{op: opRemove, id: s.ID})
		case len(votersAfter(config, s.ID, "")) < len(desired)/2+1:
			// Keep it until another voter has joined, so that the number of voters never falls below a majority of the
			// desired ones. Otherwise, while two of three voters are replaced, committed entries would be on one disk.
		case s.ID == self:
			transfer = append(transfer, change{op: opTransfer, id: s.ID})
		default:
			removeVoters = append(removeVoters, change{op: opRemove, id: s.ID})
		}
	}

	for _, voter := range desired {
		i := slices.IndexFunc(config, func(s raft.Server) bool { return s.ID == voter.id })
		switch {
		case i < 0:
			add = append(add, change{op: opAdd, id: voter.id, voter: voter})
		case config[i].Suffrage != raft.Voter:
			promote = append(promote, change{op: opPromote, id: voter.id, voter: voter})
		}
	}

	return slices.Concat(removeNonVoters, removeVoters, transfer, promote, add)
}

// votersAfter returns the voters of config after one server is removed and another is promoted. Either may be "".
func votersAfter(config []raft.Server, removed, promoted raft.ServerID) []raft.ServerID {
	var ids []raft.ServerID
	for _, s := range config {
		if s.ID != removed && (s.Suffrage == raft.Voter || s.ID == promoted) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// leaderCandidates returns the voters that can take over leadership from self: those that the ledger lists as desired,
// and that already vote in Raft.
func leaderCandidates(desired []desiredVoter, config []raft.Server, self raft.ServerID) []raft.ServerID {
	var ids []raft.ServerID
	for _, voter := range desired {
		isRaftVoter := func(s raft.Server) bool { return s.ID == voter.id && s.Suffrage == raft.Voter }
		if voter.id != self && slices.ContainsFunc(config, isRaftVoter) {
			ids = append(ids, voter.id)
		}
	}
	return ids
}
