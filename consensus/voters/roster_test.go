package voters

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// emptyState is a store that has lost all its entries in a crash.
type emptyState struct{}

func (emptyState) View() (*fsm.View, error) { return nil, fsm.ErrNotFound }

func TestRoster_FallsBackToBootstrapVotersWithEmptyStore(t *testing.T) {
	fed := fsmtest.New(1, 3)
	bootstrapVoter := p2p.PeerID(fed.Nodes["a"][0].Public())
	roster := &Roster{
		Region:   "a",
		State:    emptyState{},
		Document: func() *federation.Document { return fed.Document },
		Changes:  func() p2p.VoterChanges { return p2p.VoterChanges{} },
	}

	for _, c := range []struct {
		self       peer.ID
		generation int64
		want       int
	}{{bootstrapVoter, 0, 2}, {"joined later", 0, 0}, {bootstrapVoter, 2, 0}} {
		roster.Self = c.self
		fed.Document.Regions[0].Generation = c.generation
		if others := roster.OtherUnretired(); len(others) != c.want {
			t.Errorf("%q in generation %d asks %v, want %d voters", c.self, c.generation, others, c.want)
		}
	}
}
