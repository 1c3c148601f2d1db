package follow

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p"
)

// TestAVoterThatTwoRegionsName checks that a node belongs to both regions if both list it, because nobody else can tell
// which one is right.
func TestAVoterThatTwoRegionsName(t *testing.T) {
	s := &Mirrors{cfg: MirrorsConfig{Regions: []string{"a", "b"}}, votersByRegion: map[string]map[peer.ID]p2p.ForeignVoter{}}
	voter := func(name string) registry.Voter {
		return registry.Voter{NodeKey: fsmtest.Key(name).Public(), Addresses: []string{name}}
	}
	for i, c := range []struct {
		region string
		names  []registry.Voter
		want   string // the regions of x and of y
	}{
		{"b", []registry.Voter{voter("x"), voter("y")}, "[b] [b]"},
		{"a", []registry.Voter{voter("x")}, "[a b] [b]"},
		{"b", []registry.Voter{voter("y")}, "[a] [b]"},
		{"a", nil, "[] [b]"},
		{"a", []registry.Voter{voter("y")}, "[] [a b]"},
		{"b", nil, "[] [a]"},
	} {
		s.setVoters(c.region, c.names)
		var of [2]p2p.ForeignVoter
		for j, name := range []string{"x", "y"} {
			id := p2p.PeerID(fsmtest.Key(name).Public())
			of[j] = s.Voters()[id]
			if len(of[j].Addresses) != len(of[j].Regions) {
				t.Errorf("step %d: %s is named by %v, with the addresses %v", i, name, of[j].Regions, of[j].Addresses)
			}
		}

		if got := fmt.Sprint(of[0].Regions, of[1].Regions); got != c.want {
			t.Errorf("step %d: x and y are voters of %s, want %s", i, got, c.want)
		}
	}
}

// TestNoRegionTakesAnothersVoter checks that a region's voter keeps its place if another region lists the same key. The
// order of the entries and of opening the mirrors must not matter.
func TestNoRegionTakesAnothersVoter(t *testing.T) {
	for _, order := range [][]string{{"a", "b"}, {"b", "a"}} {
		bubble(t, func(t *testing.T, n *mesh) {
			fed, told := openFed(), &abroad{}
			origins := map[string]*origin{
				"a": presentOrigin(t, fed).grow(3),
				"b": newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(3),
			}
			n.add("a1", serves(origins["a"].server()))
			n.add("b1", serves(origins["b"].server()))
			disks, peers := newDisks(fed), map[string][]peer.ID{"a": {"a1"}, "b": {"b1"}}
			added := fsmtest.Key("a-4")
			id := p2p.PeerID(added.Public())
			s := startMirrors(t, disks, told, n, peers)
			for _, region := range order {
				origins[region].addVoter("a-4", added.Public(), "/ip4/10.0.0.9/tcp/4")
				pass(2 * frameInterval)
			}

			for restart := range 10 {
				access := p2p.NewAccess(p2p.AccessConfig{Region: "c", Foreign: s.Voters, Logger: quiet()})
				if !access.Place(id).Of("a") || !slices.Contains(access.ForeignVoters("a"), id) {
					t.Errorf("named by %v in this order, after %d restarts a's voter counts for %v; known voters of a: %d",
						order, restart, access.Place(id).Regions, len(access.ForeignVoters("a")))
				}
				closeMirrors(t, s)
				s = startMirrors(t, disks, told, n, peers)
				pass(time.Second)
			}

			closeMirrors(t, s)
		})
	}
}

func TestVotersOfTheLedgerCount(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(3)
		n.add("a1", serves(o.server()))
		s := startMirrors(t, newDisks(fed), told, n, map[string][]peer.ID{"a": {"a1"}})
		access := p2p.NewAccess(p2p.AccessConfig{Region: "b", Foreign: s.Voters, Logger: quiet()})
		err := access.SetDocument(fed.Document)
		if err != nil {
			t.Fatal(err)
		}

		synctest.Wait()
		added := fsmtest.Key("a-4")
		id := p2p.PeerID(added.Public())
		if len(s.Voters()) != 3 || access.Role(id) != p2p.Unauthorized {
			t.Fatalf("before: %v", s.Voters())
		}

		o.addVoter("a-4", added.Public(), "/ip4/10.0.0.9/tcp/4")
		pass(frameInterval)
		if access.Role(id) != p2p.Foreign || access.RegionOf(id) != "a" || access.Allow(id, p2p.ProtocolEntries) != nil || len(access.ForeignVoters("a")) != 4 {
			t.Errorf("after: %v", s.Voters())
		}
		if got := access.Listed(id); len(got) != 1 || got[0] != "/ip4/10.0.0.9/tcp/4" {
			t.Errorf("its addresses: %v", got)
		}
		closeMirrors(t, s)
	})
}
