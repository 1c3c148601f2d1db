package voters

import (
	"slices"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p"
)

// operation is a step toward the wanted voters.
type operation string

const (
	opRemove   operation = "remove"               // from Raft's configuration
	opTransfer operation = "hand over leadership" // because this node is to be removed
	opPromote  operation = "promote"              // make a non-voter a voter once it has caught up
	opAdd      operation = "add"                  // add as non-voter, and send the region's keys
)

type change struct {
	op     operation
	id     raft.ServerID
	wanted wanted // of opPromote and opAdd
}

// wanted is a voter according to the ledger.
type wanted struct {
	registry.Voter
	peer peer.ID
	id   raft.ServerID
}

func wantedVoters(voters []registry.Voter) []wanted {
	ws := make([]wanted, len(voters))
	for i, v := range voters {
		id := p2p.PeerID(v.NodeKey)
		ws[i] = wanted{v, id, raft.ServerID(id.String())}
	}
	return ws
}

// plan returns the steps from Raft's configuration to the wanted voters, in the order to try them. Removals come before
// additions: a replaced node is usually dead, and every additional voter makes a majority harder to reach.
//
// But the number of voters never falls below a majority of the wanted voters. Otherwise, while two of three voters are
// replaced, acknowledged Raft entries would be on a single disk. If no voters are wanted, the state is not loaded yet,
// and nothing is planned.
func plan(ws []wanted, config []raft.Server, self raft.ServerID) []change {
	if len(ws) == 0 || len(config) == 0 {
		return nil
	}

	isWanted := func(id raft.ServerID) bool {
		return slices.ContainsFunc(ws, func(w wanted) bool { return w.id == id })
	}
	var nonVoters, voters, transfer, promote, add []change
	for _, s := range config {
		switch {
		case isWanted(s.ID):
		case s.Suffrage != raft.Voter:
			nonVoters = append(nonVoters, change{op: opRemove, id: s.ID})
		case len(votersAfter(config, s.ID, "")) < len(ws)/2+1:
			// Keep it until there is another voter.
		case s.ID == self:
			transfer = append(transfer, change{op: opTransfer, id: s.ID})
		default:
			voters = append(voters, change{op: opRemove, id: s.ID})
		}
	}

	for _, w := range ws {
		i := slices.IndexFunc(config, func(s raft.Server) bool { return s.ID == w.id })
		switch {
		case i < 0:
			add = append(add, change{op: opAdd, id: w.id, wanted: w})
		case config[i].Suffrage != raft.Voter:
			promote = append(promote, change{op: opPromote, id: w.id, wanted: w})
		}
	}

	return slices.Concat(nonVoters, voters, transfer, promote, add)
}

// votersAfter returns the voters after one was removed and another promoted. Either may be "".
func votersAfter(config []raft.Server, removed, promoted raft.ServerID) []raft.ServerID {
	var ids []raft.ServerID
	for _, s := range config {
		if s.ID != removed && (s.Suffrage == raft.Voter || s.ID == promoted) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// successors returns the voters that stay and can lead after this node.
func successors(ws []wanted, config []raft.Server, self raft.ServerID) []raft.ServerID {
	var ids []raft.ServerID
	for _, w := range ws {
		votes := func(s raft.Server) bool { return s.ID == w.id && s.Suffrage == raft.Voter }
		if w.id != self && slices.ContainsFunc(config, votes) {
			ids = append(ids, w.id)
		}
	}
	return ids
}
