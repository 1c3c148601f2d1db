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

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
)

// TestSecurityARetiredKeyHasNoRights: region a retires a bootstrap voter, a later voter and a member, while Raft's
// configuration and the copies of its ledger still list them. It also tries to retire the nodes of region b.
func TestSecurityARetiredKeyHasNoRights(t *testing.T) {
	fed := fsmtest.New(3, 3)
	founder, later, member := fed.Nodes["a"][0], fsmtest.Key("later"), fsmtest.Key("member")
	founderOfB, laterOfB := fed.Nodes["b"][0], fsmtest.Key("later of b")
	copies := func() map[peer.ID]ForeignVoter {
		return map[peer.ID]ForeignVoter{
			idOf(t, founder):  {Regions: []string{"a"}},
			idOf(t, later):    {Regions: []string{"a"}},
			idOf(t, laterOfB): {Regions: []string{"a", "b"}},
		}
	}

	home := newAccessWith(t, AccessConfig{
		Region: "a", Client: func(peer.ID) bool { return true },
		Raft: func() (RaftPeers, bool) { return NewRaftPeers([]peer.ID{idOf(t, later)}, nil), true },
	}, fed.Document)
	abroad := newAccessWith(t, AccessConfig{Region: "c", Foreign: copies}, fed.Document)
	invitation := invite(t, fed, "a", member)
	if _, err := home.Admit(idOf(t, member), invitation); err != nil {
		t.Fatal(err)
	}

	next := fed.Document.Next()
	next.Regions[0].Retired = []federation.Key{
		founder.Public(), later.Public(), member.Public(), founderOfB.Public(), laterOfB.Public(),
	}
	for a, ids := range map[*Access][]peer.ID{
		home:   {idOf(t, founder), idOf(t, later), idOf(t, member)},
		abroad: {idOf(t, founder), idOf(t, later)},
	} {
		if slices.ContainsFunc(ids, func(id peer.ID) bool { return a.Allow(id, ProtocolEntries) != nil }) {
			t.Fatalf("region %s refuses a node before it is retired", a.Region())
		}
		if err := a.SetDocument(next); err != nil {
			t.Fatal(err)
		}

		for i, id := range ids {
			for _, rule := range Rules() {
				if err := a.Allow(id, rule.Protocol); rule.Protocol != ProtocolJoin && !errors.Is(err, ErrRetired) {
					t.Errorf("region %s, retired key %d, %s: %v", a.Region(), i, rule.Protocol, err)
				}
			}
			if slices.Contains(a.OwnRegion(), id) || slices.Contains(a.ForeignVoters("a"), id) {
				t.Errorf("region %s still uses retired key %d as a peer", a.Region(), i)
			}
		}
	}

	if _, err := home.Admit(idOf(t, member), invitation); !errors.Is(err, ErrRetired) {
		t.Errorf("the retired member shows its invitation again: %v", err)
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
		k := newPeerManagerFor(t, node, access, PeerManagerConfig{Bootstrap: []string{multiaddr(thief)}})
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
		next := fed.Document.Next()
		next.Regions[0].Retired = []federation.Key{fed.Nodes["a"][1].Public()}
		if err := access.SetDocument(next); err != nil {
			t.Fatal(err)
		}

		k.DisconnectRetired()
		elapse(time.Minute)
		if after := srv.Stats().Open; before != 1 || after != 0 || Connected(node, thief.ID()) {
			t.Errorf("%d streams before and %d after; connected: %v", before, after, Connected(node, thief.ID()))
		}
	})
}
