package node

import (
	"errors"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/protocol/federation"
)

// historyLedger adapts a view to [discover.Ledger].
type historyLedger struct{ *fsm.View }

// readVoterHistory calls read with the node's own ledger, from which the voter history is built. It implements
// [discover.Source.Read].
func (s *state) readVoterHistory(read func(discover.Ledger) error) error {
	err := fsm.WithView(s, func(v *fsm.View) error { return read(historyLedger{v}) })
	if errors.Is(err, fsm.ErrNoState) {
		return discover.ErrNoLedger
	}
	return err
}

func (l historyLedger) GenerationID() (string, error) {
	generations, err := l.Documents().Generations()
	return generations.ID(), err
}

func (l historyLedger) Voters() ([]federation.Voter, error) {
	voters, err := l.View.Voters()
	return toFederationVoters(voters), err
}

func (l historyLedger) VoterChanges() ([]int64, error) { return l.Registry().VoterChanges() }

func (l historyLedger) NextDocument(from int64) (index int64, digest [32]byte, found bool, err error) {
	return l.Documents().NextReference(from)
}

func (l historyLedger) DocumentText(digest [32]byte) ([]byte, error) {
	return l.Documents().Text(digest)
}

// toFederationVoters returns the voters of a ledger as a federation document would list them.
func toFederationVoters(voters []registry.Voter) []federation.Voter {
	listed := make([]federation.Voter, len(voters))
	for i, v := range voters {
		listed[i] = federation.Voter{Name: v.Name, NodeKey: v.NodeKey, Addresses: v.Addresses}
	}
	return listed
}
