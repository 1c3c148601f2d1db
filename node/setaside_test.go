package node

import (
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestOnlyAVoterThatKeepsAllSetsItsStateAside(t *testing.T) {
	old := testregion.NewForgetful(t, "a")
	for _, c := range []struct {
		keep          retention.Keep
		incomingFirst int64
		want          bool
	}{
		{retention.Default, ledger.TileWidth, true},
		{retention.All, ledger.TileWidth, true},
		{retention.All, 0, false},
		{30, ledger.TileWidth, false},
	} {
		s := &state{node: &Node{cfg: Config{Keep: c.keep}}}
		s.incomingFirst.Store(c.incomingFirst)
		if got, err := s.setsAside(old.Machine); err != nil || got != c.want {
			t.Errorf("%+v: got %v, %v", c, got, err)
		}
	}
}
