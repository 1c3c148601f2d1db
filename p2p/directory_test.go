package p2p

import (
	"fmt"
	"slices"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

func TestForeignVoters_FromDocumentAndMirror(t *testing.T) {
	c := newAccessFixture(t)
	c.hasRaft = true
	a := c.newAccess(t, nil)
	added := c.peers["voter by another's ledger"]
	want := []peer.ID{added}
	for _, key := range c.fed.Nodes["b"] {
		want = append(want, idOf(t, key))
	}

	slices.Sort(want)
	if got := a.ForeignVoters("b"); !slices.Equal(got, want) {
		t.Errorf("voters of b: %v, want %v: three listed and one of its ledger", got, want)
	}
	if got := a.ForeignRegions(); !slices.Equal(got, []string{"b"}) {
		t.Errorf("foreign regions: %v", got)
	}
	if got := a.ListedAddresses(added); !slices.Equal(got, []string{"/ip4/10.1.1.1/tcp/1"}) {
		t.Errorf("addresses by the ledger: %v", got)
	}
	if a.ForeignVoters("a") != nil || newAccess(t, "a", nil).ForeignRegions() != nil {
		t.Error("the own region is not foreign, and without a document there is none")
	}
}

// The document, the history and the mirror of a region each list other voters.
func TestForeignVoters_AtMostFivePerRegion(t *testing.T) {
	for inHistory := range federation.VotersMax + 1 {
		fed := fsmtest.New(2, 1)
		all := []peer.ID{idOf(t, fed.Nodes["b"][0])}
		history := map[peer.ID][]string{}
		mirror := map[peer.ID]ForeignVoter{}
		for i := range federation.VotersMax {
			mirrored, signed := idOf(t, fsmtest.Key(fmt.Sprint("mirror", i))), idOf(t, fsmtest.Key(fmt.Sprint("history", i)))
			all = append(all, mirrored, signed)
			mirror[mirrored] = ForeignVoter{Regions: []string{"b"}}
			if i < inHistory {
				history[signed] = nil
			}
		}

		cfg := AccessConfig{Region: "a", Foreign: func() map[peer.ID]ForeignVoter { return mirror }}
		access := newAccessWith(t, cfg, fed.Document)
		access.SetVoterChanges(map[string]VoterChanges{"b": {Generation: fed.Document.Regions[1].Generation, Voters: history}})

		admitted := slices.DeleteFunc(all, func(id peer.ID) bool { return access.Role(id) != Foreign })
		slices.Sort(admitted)
		if listed := access.ForeignVoters("b"); len(admitted) != federation.VotersMax || !slices.Equal(listed, admitted) {
			t.Errorf("with %d voters in the history, %d are admitted and %d listed, want the same %d",
				inHistory, len(admitted), len(listed), federation.VotersMax)
		}
	}
}
