package follow

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/p2p"
)

func TestMirrors_FollowEachRegionAndResumeAfterRestart(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		a := newOriginNow(t, fed).grow(100).seal().grow(5)
		b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(30)
		n.add("a1", handlerFor(a.server()))
		n.add("b1", handlerFor(b.server()))
		d, reg := newMirrorStores(fed), prometheus.NewPedanticRegistry()
		regions := map[string][]peer.ID{"a": {"a1"}, "b": {"b1"}}
		s := startMirrors(t, d, recorder, n, regions, func(c *MirrorsConfig) { c.Metrics = reg })
		synctest.Wait()
		wantMirrored(t, a, s.Of("a"))
		wantMirrored(t, b, s.Of("b"))
		if s.Of("c") != nil {
			t.Error("a region that is not mirrored has a mirror")
		}

		for i, st := range s.Status() {
			if st.Region != []string{"a", "b"}[i] || !st.Open || !st.Following || st.Error != "" || st.Rebuilt != 0 || st.Blame != nil || (st.Checkpoint != nil) != (i == 0) {
				t.Errorf("status: %+v", st)
			}
		}

		if families, err := reg.Gather(); err != nil || len(families) < 10 {
			t.Errorf("%d metrics: %v", len(families), err)
		}

		closeMirrors(t, s)
		if families, err := reg.Gather(); err != nil || len(families) != 0 {
			t.Errorf("%d metrics stayed: %v", len(families), err)
		}
		if err := s.Of("a").Read(func(*fsm.View) error { return nil }); !errors.Is(err, ErrNoMirror) {
			t.Errorf("a read after Close: %v", err)
		}

		a.grow(20).seal()
		var from int64 = -1
		n.add("a1", func(ctx context.Context, st Stream) error {
			return observeRequest(handlerFor(a.server()), func(b *requestBody) { from = b.From })(ctx, st)
		})
		s = startMirrors(t, d, recorder, n, regions)
		synctest.Wait()
		wantMirrored(t, a, s.Of("a"))
		if opened, discarded := d.count("a"); opened != 2 || discarded != 0 || from != 106 {
			t.Errorf("opened %d times, discarded %d, asked from entry %d on", opened, discarded, from)
		}
		if fmt.Sprint(recorder.executed) != fmt.Sprint(checkpointBodies(a)) {
			t.Errorf("executed %v, want %v", recorder.executed, checkpointBodies(a))
		}
		closeMirrors(t, s)
	})
}

// TestMirrors_MergeVoterListedByTwoRegions checks that a node belongs to both regions if both list it, because nobody
// else can tell which one is right.
func TestMirrors_MergeVoterListedByTwoRegions(t *testing.T) {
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

// TestMirrors_KeepVoterThatAnotherRegionLists checks that a region's voter keeps its place if another region lists the
// same key. The order of the entries and of opening the mirrors must not matter.
func TestMirrors_KeepVoterThatAnotherRegionLists(t *testing.T) {
	for _, order := range [][]string{{"a", "b"}, {"b", "a"}} {
		runInMesh(t, func(t *testing.T, n *mesh) {
			fed, recorder := openFed(), &foreignRecorder{}
			origins := map[string]*origin{
				"a": newOriginNow(t, fed).grow(3),
				"b": newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(3),
			}
			n.add("a1", handlerFor(origins["a"].server()))
			n.add("b1", handlerFor(origins["b"].server()))
			disks, peers := newMirrorStores(fed), map[string][]peer.ID{"a": {"a1"}, "b": {"b1"}}
			added := fsmtest.Key("a-4")
			id := p2p.PeerID(added.Public())
			s := startMirrors(t, disks, recorder, n, peers)
			for _, region := range order {
				origins[region].addVoter("a-4", added.Public(), "/ip4/10.0.0.9/tcp/4")
				advanceClock(2 * frameInterval)
			}

			for restart := range 10 {
				access := p2p.NewAccess(p2p.AccessConfig{Region: "c", Foreign: s.Voters, Logger: discardLogger()})
				if !access.Place(id).IsInRegion("a") || !slices.Contains(access.ForeignVoters("a"), id) {
					t.Errorf("named by %v in this order, after %d restarts a's voter counts for %v; known voters of a: %d",
						order, restart, access.Place(id).Regions, len(access.ForeignVoters("a")))
				}
				closeMirrors(t, s)
				s = startMirrors(t, disks, recorder, n, peers)
				advanceClock(time.Second)
			}

			closeMirrors(t, s)
		})
	}
}

func TestMirrors_AuthorizeVotersAddedInLedger(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(3)
		n.add("a1", handlerFor(o.server()))
		s := startMirrors(t, newMirrorStores(fed), recorder, n, map[string][]peer.ID{"a": {"a1"}})
		access := p2p.NewAccess(p2p.AccessConfig{Region: "b", Foreign: s.Voters, Logger: discardLogger()})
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
		advanceClock(frameInterval)
		if access.Role(id) != p2p.Foreign || access.RegionOf(id) != "a" || access.Allow(id, p2p.ProtocolEntries) != nil || len(access.ForeignVoters("a")) != 4 {
			t.Errorf("after: %v", s.Voters())
		}
		if got := access.ListedAddresses(id); len(got) != 1 || got[0] != "/ip4/10.0.0.9/tcp/4" {
			t.Errorf("its addresses: %v", got)
		}
		closeMirrors(t, s)
	})
}

// A full or locked disk is a temporary error. A store that cannot be opened is discarded.
func TestStoreError_MarksOnlyPermanentErrorsUnusable(t *testing.T) {
	for name, c := range map[string]struct {
		err     error
		discard bool
	}{
		"full":    {&fs.PathError{Op: "write", Err: syscall.ENOSPC}, false},
		"locked":  {fmt.Errorf("open: %w", pebblestore.ErrLocked), false},
		"missing": {&fs.PathError{Op: "open", Err: syscall.ENOENT}, true},
		"foreign": {pebblestore.ErrFormat, true},
		"corrupt": {errors.New("pebble: corruption"), true},
	} {
		if got := errors.Is(StoreError(c.err), ErrMirrorUnusable); got != c.discard || !errors.Is(StoreError(c.err), c.err) {
			t.Errorf("%s: discarded %v", name, got)
		}
	}
}

func TestMirror_IsStaleOnlySinceItsStart(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		unreachable := map[string][]peer.ID{"a": {"a1"}}
		s := startMirrors(t, newMirrorStores(openFed()), &foreignRecorder{}, n, unreachable)
		defer closeMirrors(t, s)

		<-time.After(3 * time.Second)
		if st := s.Of("a").Status(); !st.Open || st.Staleness() != 3*time.Second {
			t.Errorf("3 s after its start, it is out of date by %v: %+v", st.Staleness(), st)
		}
	})
}
