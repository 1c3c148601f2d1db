package node

import (
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestAVoterSetsAsideWhatTheLeaderHasPruned(t *testing.T) {
	old := testregion.NewShortHistory(t, "a")
	for incomingFirst, want := range map[int64]bool{0: false, ledger.TileWidth: true} {
		s := &state{node: &Node{cfg: Config{Keep: 30}}}
		s.incomingFirstIndex.Store(incomingFirst)
		if got, err := s.losesEntries(old.Machine); err != nil || got != want {
			t.Errorf("with a snapshot from entry %d on: got %v, %v; want %v", incomingFirst, got, err, want)
		}
	}
}
