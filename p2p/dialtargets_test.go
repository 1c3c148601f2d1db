package p2p

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

func TestPeerManager_KeepsTwoVotersPerForeignRegion(t *testing.T) {
	runInFederation(t, PeerManagerConfig{}, singleVoter, func(t *testing.T, w *fakeNetwork, voters func(string) []peer.ID) {
		advanceClock(time.Minute)
		for _, region := range []string{"b", "c", "d"} {
			if up := w.filterConnected(voters(region)); len(up) != 2 {
				t.Fatalf("connected to %d voters of %s", len(up), region)
			}
		}

		up := w.filterConnected(voters("b"))
		gone := up[0]
		w.mu.Lock()
		w.onDial = func(p peer.ID) error {
			if p == gone {
				return errors.New("connection refused")
			}
			return nil
		}
		w.mu.Unlock()
		before := len(w.dialTimes(gone))
		w.disconnect(gone)
		advanceClock(2 * time.Second)
		if up := w.filterConnected(voters("b")); len(up) != 2 || slices.Contains(up, gone) {
			t.Fatalf("two seconds after a voter of b went: %v", up)
		}
		if len(w.dialTimes(gone)) == before {
			t.Fatal("the lost one was never tried: nothing failed")
		}

		advanceClock(10 * time.Minute)
		if n := len(w.dialTimes(gone)) - before; n > 2 {
			t.Errorf("%d dials to one that another stands in for", n)
		}
	})
}

func TestPeerManager_BacksOffFromUnreachableRegion(t *testing.T) {
	runInFederation(t, PeerManagerConfig{}, singleVoter, func(t *testing.T, w *fakeNetwork, voters func(string) []peer.ID) {
		advanceClock(time.Minute)
		gone := voters("c")
		w.mu.Lock()
		w.onDial = func(p peer.ID) error {
			if slices.Contains(gone, p) {
				return errors.New("no route to host")
			}
			return nil
		}
		w.mu.Unlock()
		before := 0
		for _, id := range gone {
			before += len(w.dialTimes(id))
		}

		for _, id := range w.filterConnected(gone) {
			w.disconnect(id)
		}

		advanceClock(10 * time.Minute)
		dials := -before
		for _, id := range gone {
			if len(w.dialTimes(id)) < 5 {
				t.Errorf("%d dials to one voter of three", len(w.dialTimes(id)))
			}
			dials += len(w.dialTimes(id))
		}

		// About 25 for each, as for any peer that cannot be reached.
		if dials < 40 || dials > 110 {
			t.Errorf("%d dials in ten minutes to a region of three that is gone", dials)
		}

		w.mu.Lock()
		w.onDial = func(peer.ID) error { return nil }
		w.mu.Unlock()
		advanceClock(time.Minute)
		if up := w.filterConnected(gone); len(up) != 2 {
			t.Errorf("a minute after the region is back: %d connections", len(up))
		}
	})
}

// Connections that the other side dialed count too, because two nodes need only one.
func TestPeerManager_CountsInboundForeignConnections(t *testing.T) {
	in := make(map[peer.ID]bool)
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(2, 3)
		self := idOf(t, fed.Nodes["a"][0])
		a := newAccessWith(t, AccessConfig{Region: "a", Raft: func() (RaftPeers, bool) { return NewRaftPeers([]peer.ID{self}, nil), true }}, fed.Document)
		w := newFakeNetwork(self)
		pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, w)
		for _, id := range pm.foreignDialOrder("b", pm.access.ForeignVoters("b"), pm.ownVoters())[1:] { // not the one that it prefers
			in[id], w.connected[id] = true, true
		}

		pm.startTasks()
		advanceClock(time.Minute)
		for _, id := range a.ForeignVoters("b") {
			if n := len(w.dialTimes(id)); n != 0 {
				t.Errorf("%d dials, though two dialed in", n)
			}
		}

		if got := pm.ForeignPeers("b"); len(got) != 3 || !in[got[0]] || !in[got[1]] {
			t.Errorf("those connected do not come first: %v", got)
		}
		if err := pm.Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestPeerManager_ReplicaDialsNoForeignVoters(t *testing.T) {
	noRaft := func(peer.ID) []peer.ID { return nil }
	runInFederation(t, PeerManagerConfig{}, noRaft, func(t *testing.T, w *fakeNetwork, voters func(string) []peer.ID) {
		advanceClock(time.Minute)
		for _, region := range []string{"b", "c", "d"} {
			if up := w.filterConnected(voters(region)); len(up) != 0 {
				t.Errorf("connected to %d voters of %s", len(up), region)
			}
		}
	})
}

// TestPeerManager_SpreadsForeignConnections counts the connections to each voter of a region when many nodes connect to it.
func TestPeerManager_SpreadsForeignConnections(t *testing.T) {
	fed := fsmtest.New(2, 5)
	a := newAccess(t, "a", fed.Document)
	first := map[peer.ID]int{}
	const nodes = 500
	for i := range nodes {
		pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(idOf(t, fsmtest.Key(fmt.Sprint("node-", i)))))
		first[pm.ForeignPeers("b")[0]]++
		pm.cancel()
	}

	for id, n := range first {
		if n < nodes/10 || n > nodes*3/10 {
			t.Errorf("%v is the first of %d among %d nodes, a fifth would be even", id, n, nodes)
		}
	}

	if len(first) != 5 {
		t.Errorf("%d of 5 voters are anybody's first", len(first))
	}
}

// TestPeerManager_PairsForeignVoters checks that if a voter wants a connection to a voter of another region, that voter
// wants it too.
func TestPeerManager_PairsForeignVoters(t *testing.T) {
	const regions, voters = 4, 5
	fed := fsmtest.New(regions, voters)
	want := map[[2]peer.ID]bool{}
	for _, r := range fed.Document.Regions {
		a := newAccess(t, r.Name, fed.Document)
		for _, key := range fed.Nodes[r.Name] {
			self := idOf(t, key)
			pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(self))
			for id, wanted := range pm.wantedPeers(time.Now()) {
				if wanted && a.Role(id) == Foreign {
					want[[2]peer.ID{self, id}] = true
				}
			}
			pm.cancel()
		}
	}

	if len(want) != regions*voters*(regions-1)*foreignPerRegion {
		t.Errorf("%d connections are wanted, want %d", len(want), regions*voters*(regions-1)*foreignPerRegion)
	}

	for pair := range want {
		if !want[[2]peer.ID{pair[1], pair[0]}] {
			t.Errorf("%v wants %v, and not the other way", pair[0], pair[1])
		}
	}
}

// TestPeerManager_StandbyDialsFewRegions checks that standby voters want one connection to each of a few regions, and that
// these differ between voters. Other voters want connections to all regions.
func TestPeerManager_StandbyDialsFewRegions(t *testing.T) {
	const regions = manyRegions + 2
	fed := fsmtest.New(regions, 3)
	reached := map[string]int{}
	for name, nodes := range fed.Nodes {
		for _, key := range nodes {
			access, standby := newAccess(t, name, fed.Document), true
			pm := newPeerManager(access, PeerManagerConfig{Logger: discardLogger(), Standby: func() bool { return standby }}, newFakeNetwork(idOf(t, key)))
			targets := pm.currentTargets(time.Now())
			if len(targets.foreignVoters) != standbyRegionsMax || targets.connsPerForeignRegion() != foreignIfMany {
				t.Fatalf("it wants %d voters of each of %d regions", targets.connsPerForeignRegion(), len(targets.foreignVoters))
			}

			for _, ids := range targets.foreignVoters {
				region := access.RegionOf(ids[0])
				if region == name {
					t.Fatal("the own region is no other")
				}
				reached[region]++
			}

			standby = false
			if targets = pm.currentTargets(time.Now()); len(targets.foreignVoters) != regions-1 {
				t.Fatalf("it reaches %d regions, though it does not stand by any more", len(targets.foreignVoters))
			}

			for _, ids := range targets.foreignVoters {
				if ids[0] != slices.Min(ids) {
					t.Fatal("it does not turn to the voter that leads a region at first, who would turn to it")
				}
			}

			pm.cancel()
		}
	}

	if len(reached) != regions {
		t.Errorf("%d of %d regions are reached", len(reached), regions)
	}

	counts := make([]int, 0, len(reached))
	for _, n := range reached {
		counts = append(counts, n)
	}

	if most := slices.Max(counts); most > 5*standbyRegionsMax*3 {
		t.Errorf("one region is reached by %d, where %d are the mean", most, 3*standbyRegionsMax)
	}
}

func TestPeerManager_WantedPeers(t *testing.T) {
	fed := fsmtest.New(1, 5)
	var replicas []peer.ID
	for i := range 20 {
		replicas = append(replicas, idOf(t, fsmtest.Key(fmt.Sprint("replica-", i))))
	}

	slices.Sort(replicas)
	a := newAccess(t, "a", fed.Document)
	for i := range replicas {
		key := fsmtest.Key(fmt.Sprint("replica-", i))
		addCachedReplica(a, idOf(t, key), time.Hour)
	}

	at, _ := slices.BinarySearch(replicas, replicas[7])
	for name, c := range map[string]struct {
		self   peer.ID
		voters int
	}{"a voter": {idOf(t, fed.Nodes["a"][0]), 4}, "a read replica": {replicas[at], 1}} {
		t.Run(name, func(t *testing.T) {
			pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(c.self))
			defer pm.cancel()

			for i, id := range replicas {
				pm.book.Confirm(id, addrStrings([]ma.Multiaddr{testAddr(i)}))
			}

			voters, kept := 0, []peer.ID{}
			for id, wanted := range pm.wantedPeers(time.Now()) {
				switch {
				case !wanted:
				case a.Role(id) == Voter:
					voters++
				default:
					kept = append(kept, id)
				}
			}

			if voters != c.voters || len(kept) != 1 || slices.Contains(kept, c.self) {
				t.Errorf("%d voters and %d read replicas are wanted, want %d and 1", voters, len(kept), c.voters)
			}
			if follows := replicas[(at+1)%len(replicas)]; name == "a read replica" && !slices.Contains(kept, follows) {
				t.Errorf("the read replica that follows in the order of IDs is not wanted")
			}
		})
	}

	if err := a.SetDocument(fsmtest.New(1, 5, func(d *federation.Document) {
		d.Regions[0].Voters[1].Addresses = []string{"/ip4/10.9.9.9/tcp/1"}
	}).Document); err != nil {
		t.Fatal(err)
	}

	pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(replicas[0]))
	defer pm.cancel()

	if got := fmt.Sprint(pm.knownAddresses(idOf(t, fed.Nodes["a"][1]))); got != "[/ip4/10.9.9.9/tcp/1]" {
		t.Errorf("addresses by the document: %s", got)
	}
}

// While a region starts, a read replica keeps learning of nearer read replicas. It must not connect to each of them.
func TestPeerManager_KeepsNeighborForTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(1, 1)
		var replicas []peer.ID
		a := newAccess(t, "a", fed.Document)
		for i := range 4 {
			key := fsmtest.Key(fmt.Sprint("replica-", i))
			replicas = append(replicas, idOf(t, key))
			addCachedReplica(a, replicas[i], time.Hour)
		}

		slices.Sort(replicas)
		w := newFakeNetwork(replicas[0])
		pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, w)
		w.onDisconnect = pm.onDisconnect
		learnAddress := func(i int) {
			pm.book.Confirm(replicas[i], addrStrings([]ma.Multiaddr{testAddr(i)}))
			pm.onNewAddress(replicas[i])
		}
		assertNeighbor := func(want int) {
			t.Helper()
			for i, id := range replicas {
				if w.isConnected(id) != (i == want) {
					t.Errorf("after %v it is connected to read replica %d: %v; it is to hold to %d alone",
						time.Since(w.start), i, w.isConnected(id), want)
				}
			}
		}

		pm.startTasks()
		learnAddress(3)
		advanceClock(time.Second)
		learnAddress(2)
		advanceClock(neighborTTL/2 - 2*time.Second)
		assertNeighbor(3)
		advanceClock(neighborTTL/2 + targetsTTL + 2*time.Second)
		assertNeighbor(2)
		learnAddress(1)
		advanceClock(time.Second)
		assertNeighbor(2)
		w.mu.Lock()
		w.onDial = func(p peer.ID) error {
			if p == replicas[2] {
				return errors.New("it is gone")
			}
			return nil
		}
		w.mu.Unlock()
		w.disconnect(replicas[2])
		advanceClock(2 * targetsTTL)
		assertNeighbor(1)
		if err := pm.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestPeerManager_SpreadsReplicasOverVoters: read replicas that all joined through one voter do not all stay connected to it.
func TestPeerManager_SpreadsReplicasOverVoters(t *testing.T) {
	fed := fsmtest.New(1, 5)
	joinVoter := idOf(t, fed.Nodes["a"][0])
	replicasByVoter := make(map[peer.ID]int)
	for i := range 100 {
		net := newFakeNetwork(idOf(t, fsmtest.Key(fmt.Sprint("replica-", i))))
		net.connected[joinVoter] = true
		pm := newPeerManager(newAccess(t, "a", fed.Document), PeerManagerConfig{Logger: discardLogger()}, net)
		wants := func() (ids []peer.ID) {
			for id, wanted := range pm.wantedPeers(time.Now()) {
				if wanted && id != joinVoter {
					ids = append(ids, id)
				}
			}
			return ids
		}

		first := wants()
		if len(first) > 1 {
			t.Fatalf("a read replica wants %d voters beside the one that it joined through", len(first))
		}
		if len(first) == 0 {
			replicasByVoter[joinVoter]++
			pm.cancel()
			continue
		}

		replicasByVoter[first[0]]++
		pm.peers[first[0]] = &peerState{dialFailures: 1, nextDial: time.Now().Add(time.Hour)}
		if second := wants(); len(second) > 1 || len(second) == 1 && second[0] == first[0] {
			t.Errorf("after a failure it wants %v, and before %v", second, first)
		}
		pm.cancel()
	}

	for id, n := range replicasByVoter {
		if n < 10 || n > 30 || len(replicasByVoter) != 5 {
			t.Errorf("%d of 100 read replicas turn to voter %v of %d", n, id, len(replicasByVoter))
		}
	}
}

func TestPeerManager_ReplicaClosesSurplusConnections(t *testing.T) {
	for name, c := range map[string]struct {
		stream        protocol.ID // stays open to the second voter
		joined        bool        // the read replica was started with the second voter's address
		inbound       bool
		preferredDown bool
		kept          bool
	}{
		"only gossip":                         {stream: ProtocolGossip},
		"the voter that it joined through":    {stream: ProtocolEntries, joined: true},
		"a request is under way":              {stream: ProtocolSubmit, joined: true, kept: true},
		"the follower chose that voter":       {stream: ProtocolEntries, kept: true},
		"the voter has dialed":                {stream: ProtocolGossip, inbound: true, kept: true},
		"the preferred voter does not answer": {stream: ProtocolGossip, preferredDown: true, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fed, addHost := fsmtest.New(1, 3), hostsInMemory(t)
				replica := addHost(fsmtest.Key("replica"))
				voters := map[peer.ID]host.Host{}
				for _, key := range fed.Nodes["a"] {
					voter := addHost(key)
					voters[voter.ID()] = voter
					access := newAccessWithReplicas(t, fed, replica.ID())
					join := &joinServer{host: voter, access: access, book: OpenAddressBook("", discardLogger()), onNewAddress: func(peer.ID) {}, histories: noHistories{}}
					closeOnCleanup(t, Serve(voter, access, ProtocolJoin, join.limits(), join.handle))
				}
				order := rendezvousOrder(replica.ID(), slices.Collect(maps.Keys(voters)))
				preferred, second := voters[order[0]], voters[order[1]]
				if c.preferredDown {
					preferred.RemoveStreamHandler(ProtocolJoin)
				}

				cfg := PeerManagerConfig{Bootstrap: []string{joinAddress(preferred)}, timing: defaultTiming()}
				switch {
				case c.joined:
					cfg.Bootstrap = append(cfg.Bootstrap, joinAddress(second))
				case c.inbound:
					connect(t, second, replica)
				default:
					connect(t, replica, second)
				}
				startPeerManager(t, replica, newAccess(t, "a", fed.Document), cfg)
				advanceClock(time.Second)
				second.SetStreamHandler(c.stream, func(network.Stream) {})
				stream, err := replica.NewStream(t.Context(), second.ID(), c.stream)
				if err != nil {
					t.Fatal(err)
				}

				advanceClock(surplusTTL - 2*time.Second)
				if stream.Conn().IsClosed() {
					t.Fatalf("the connection was closed before %v", surplusTTL)
				}

				advanceClock(4 * surplusTTL)
				if stream.Conn().IsClosed() == c.kept || areConnected(replica, second) != c.kept {
					t.Errorf("connected to the second voter: %v, want %v without a break",
						areConnected(replica, second), c.kept)
				}
				if !areConnected(replica, preferred) {
					t.Error("the read replica has left its preferred voter")
				}
			})
		})
	}
}

// A read replica with a full cache skips exactly those read replicas that it would prune again.
func TestLearn_SkipsReplicasThatWouldBePruned(t *testing.T) {
	const replicaCount = 100
	fed := fsmtest.New(1, 3)
	var ids []peer.ID
	for i := range replicaCount {
		key := fsmtest.Key(fmt.Sprint("replica-", i))
		ids = append(ids, idOf(t, key))
	}

	for _, self := range ids {
		a := newAccessWithReplicas(t, fed, ids...)
		pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(self))
		learnAll := func() {
			var records []PeerRecord
			for _, id := range ids {
				records = append(records, PeerRecord{
					ID:        []byte(id),
					Region:    "a",
					Role:      "read-replica",
					Addresses: []string{"/ip4/10.0.0.1/tcp/1"},
				})
			}

			pm.Learn(idOf(t, fed.Nodes["a"][0]), records)
		}

		learnAll()
		pm.wantedPeers(time.Now())
		kept := pm.book.Peers()
		if len(kept) != replicaPeersMax {
			t.Fatalf("%d read replicas are remembered, want %d", len(kept), replicaPeersMax)
		}

		for _, id := range ids {
			if skipped := pm.wouldPruneReplica(id); id != self && skipped == slices.Contains(kept, id) {
				t.Errorf("a read replica that is remembered, or is not, is passed over: %v", skipped)
			}
		}

		before := a.replicaCacheVersion
		learnAll()
		if now := pm.book.Peers(); !slices.Equal(now, kept) || a.replicaCacheVersion != before {
			t.Errorf("told again of all, it remembers %d and has changed its mind %d times",
				len(now), a.replicaCacheVersion-before)
		}
		pm.cancel()
	}
}
