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

// TestSecurityARetiredKeyHasNoRights: region a removes a bootstrap voter and a later voter, while the copies of its
// ledger still list them. It also tries to retire the nodes of region b.
func TestSecurityARetiredKeyHasNoRights(t *testing.T) {
	fed := fsmtest.New(3, 3)
	founder, later := idOf(t, fed.Nodes["a"][0]), idOf(t, fsmtest.Key("later"))
	founderOfB, laterOfB := fed.Nodes["b"][0], fsmtest.Key("later of b")
	copies := func() map[peer.ID]ForeignVoter {
		return map[peer.ID]ForeignVoter{
			founder:           {Regions: []string{"a"}},
			later:             {Regions: []string{"a"}},
			idOf(t, laterOfB): {Regions: []string{"a", "b"}},
		}
	}

	inRaft := []peer.ID{later}
	home := newAccessWith(t, AccessConfig{
		Region: "a", Client: func(peer.ID) bool { return true },
		Raft: func() (RaftPeers, bool) { return NewRaftPeers(inRaft, nil), true },
	}, fed.Document)
	abroad := newAccessWith(t, AccessConfig{Region: "c", Foreign: copies}, fed.Document)

	for _, a := range []*Access{home, abroad} {
		if err := errors.Join(a.Allow(founder, ProtocolEntries), a.Allow(later, ProtocolEntries)); err != nil {
			t.Fatalf("region %s refuses a node before it is retired: %v", a.Region(), err)
		}
		a.SetVoterChanges(map[string]VoterChanges{
			"a": {Retired: []peer.ID{founder, later, idOf(t, founderOfB), idOf(t, laterOfB)}},
		})
	}

	if err := home.Allow(later, ProtocolRaft); err != nil {
		t.Errorf("a removed voter that Raft still needs is refused: %v", err)
	}
	inRaft = nil

	for _, a := range []*Access{home, abroad} {
		for i, id := range []peer.ID{founder, later} {
			for _, rule := range Rules() {
				learnsOfRemoval := slices.Contains(rule.From, Unauthorized) || (rule.Protocol == ProtocolStatus && a == home)
				if err := a.Allow(id, rule.Protocol); learnsOfRemoval == errors.Is(err, ErrRetired) {
					t.Errorf("region %s, retired key %d, %s: %v", a.Region(), i, rule.Protocol, err)
				}
			}
			if slices.Contains(a.OwnRegion(), id) || slices.Contains(a.ForeignVoters("a"), id) {
				t.Errorf("region %s still uses retired key %d as a peer", a.Region(), i)
			}
		}
	}

	for _, id := range []peer.ID{idOf(t, founderOfB), idOf(t, laterOfB)} {
		if at := abroad.Place(id); !slices.Equal(at.Regions, []string{"b"}) || !slices.Contains(abroad.ForeignVoters("b"), id) {
			t.Errorf("region a took a voter from region b: %+v", at)
		}
	}
}

// TestSecurityRetirementEndsOpenStreams: the node has dialed the retired key itself, because --join names it.
func TestSecurityRetirementEndsOpenStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fed, newHost := fsmtest.New(1, 3), hostsInMemory(t)
		node, thief := newHost(fed.Nodes["a"][0]), newHost(fed.Nodes["a"][1])
		access := newAccess(t, "a", fed.Document)
		pm := newPeerManagerFor(t, node, access, PeerManagerConfig{Bootstrap: []string{multiaddr(thief)}})
		srv := ServeStream(thief, newAccess(t, "a", fed.Document), ProtocolEntries, Limits{}, func(_ context.Context, _ peer.ID, s network.Stream) error {
			_, err := s.Read(make([]byte, 1))
			return err
		})
		closing(t, srv)
		elapse(time.Second)
		if _, err := node.NewStream(t.Context(), thief.ID(), ProtocolEntries); err != nil {
			t.Fatal(err)
		}

		elapse(time.Second)
		before := srv.Stats().Open
		access.SetVoterChanges(map[string]VoterChanges{"a": {Retired: []peer.ID{thief.ID()}}})
		pm.DisconnectRetired()
		elapse(time.Minute)
		if after := srv.Stats().Open; before != 1 || after != 0 || Connected(node, thief.ID()) {
			t.Errorf("%d streams before and %d after; connected: %v", before, after, Connected(node, thief.ID()))
		}
	})
}
