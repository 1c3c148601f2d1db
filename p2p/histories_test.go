package p2p

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// TestRetiredKey_HasNoRights: region a removes a bootstrap voter and a later voter, while the copies of its
// ledger still list them. It also tries to retire the nodes of region b.
func TestRetiredKey_HasNoRights(t *testing.T) {
	fed := fsmtest.New(3, 3)
	bootstrapVoter, later := idOf(t, fed.Nodes["a"][0]), idOf(t, fsmtest.Key("later"))
	bootstrapVoterOfB, laterOfB := fed.Nodes["b"][0], fsmtest.Key("later of b")
	mirrors := func() map[peer.ID]ForeignVoter {
		return map[peer.ID]ForeignVoter{
			bootstrapVoter:    {Regions: []string{"a"}},
			later:             {Regions: []string{"a"}},
			idOf(t, laterOfB): {Regions: []string{"a", "b"}},
		}
	}

	inRaft := []peer.ID{later}
	local := newAccessWith(t, AccessConfig{
		Region: "a", Client: func(peer.ID) bool { return true },
		Raft: func() (RaftPeers, bool) { return NewRaftPeers(inRaft, nil), true },
	}, fed.Document)
	foreign := newAccessWith(t, AccessConfig{Region: "c", Foreign: mirrors}, fed.Document)

	for _, a := range []*Access{local, foreign} {
		if err := errors.Join(a.Allow(bootstrapVoter, ProtocolEntries), a.Allow(later, ProtocolEntries)); err != nil {
			t.Fatalf("region %s refuses a node before it is retired: %v", a.Region(), err)
		}
		a.SetVoterChanges(map[string]VoterChanges{
			"a": {Retired: []peer.ID{bootstrapVoter, later, idOf(t, bootstrapVoterOfB), idOf(t, laterOfB)}},
		})
	}

	if err := local.Allow(later, ProtocolRaft); err != nil {
		t.Errorf("a removed voter that Raft still needs is refused: %v", err)
	}
	inRaft = nil

	for _, a := range []*Access{local, foreign} {
		for i, id := range []peer.ID{bootstrapVoter, later} {
			for _, rule := range Rules() {
				learnsOfRemoval := slices.Contains(rule.From, Unauthorized) || (rule.Protocol == ProtocolStatus && a == local)
				if err := a.Allow(id, rule.Protocol); learnsOfRemoval == errors.Is(err, ErrRetired) {
					t.Errorf("region %s, retired key %d, %s: %v", a.Region(), i, rule.Protocol, err)
				}
			}
			if slices.Contains(a.OwnRegion(), id) || slices.Contains(a.ForeignVoters("a"), id) {
				t.Errorf("region %s still uses retired key %d as a peer", a.Region(), i)
			}
		}
	}

	for _, id := range []peer.ID{idOf(t, bootstrapVoterOfB), idOf(t, laterOfB)} {
		if at := foreign.Place(id); !slices.Equal(at.Regions, []string{"b"}) || !slices.Contains(foreign.ForeignVoters("b"), id) {
			t.Errorf("region a took a voter from region b: %+v", at)
		}
	}
}

// TestRetiredKey_LosesOpenStreams: the node has dialed the retired key itself, because --join names it.
func TestRetiredKey_LosesOpenStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fed, newHost := fsmtest.New(1, 3), hostsInMemory(t)
		node, thief := newHost(fed.Nodes["a"][0]), newHost(fed.Nodes["a"][1])
		access := newAccess(t, "a", fed.Document)
		pm := startPeerManager(t, node, access, PeerManagerConfig{Bootstrap: []string{joinAddress(thief)}})
		srv := ServeStream(thief, newAccess(t, "a", fed.Document), ProtocolEntries, Limits{}, func(_ context.Context, _ peer.ID, s network.Stream) error {
			_, err := s.Read(make([]byte, 1))
			return err
		})
		closeOnCleanup(t, srv)
		advanceClock(time.Second)
		if _, err := node.NewStream(t.Context(), thief.ID(), ProtocolEntries); err != nil {
			t.Fatal(err)
		}

		advanceClock(time.Second)
		before := srv.Stats().Open
		access.SetVoterChanges(map[string]VoterChanges{"a": {Retired: []peer.ID{thief.ID()}}})
		pm.DisconnectRetired()
		advanceClock(time.Minute)
		if after := srv.Stats().Open; before != 1 || after != 0 || Connected(node, thief.ID()) {
			t.Errorf("%d streams before and %d after; connected: %v", before, after, Connected(node, thief.ID()))
		}
	})
}
