package p2p

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestPeerManager_DiscoversRegionFromOneAddress(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		t.Run(name, func(t *testing.T) {
			checkGoroutineLeaks(t)
			fed := fsmtest.New(1, 3) // the document has no addresses
			r := &testRegion{fed: fed}
			for i, key := range fed.Nodes["a"] {
				h := newHost(t, key, listen)
				cfg := PeerManagerConfig{timing: fastTiming(func(t *timing) { t.pingInterval = time.Second })}
				if i > 0 {
					cfg.Bootstrap = []string{joinAddress(r.hosts[0])}
				}
				r.hosts = append(r.hosts, h)
				r.peerManagers = append(r.peerManagers, startPeerManager(t, h, newAccess(t, "a", fed.Document), cfg))
			}

			// The second and third voter get each other's addresses from the first.
			check.Eventually(t, patience, "the second and third voter are connected", func() bool {
				return areConnected(r.hosts[1], r.hosts[2])
			})
			isComplete := func(p PeerStatus) bool {
				id, err := peer.Decode(p.ID)
				agent, _ := r.hosts[1].Peerstore().Get(id, "AgentVersion")
				return err == nil && agent == "bizra/dev" && p.Connected && p.Role == "voter" && p.Region == "a" &&
					len(p.Addresses) > 0 && p.LatencyMillis > 0 && p.Reason == ""
			}

			check.Eventually(t, patience, "all is known of both", func() bool {
				peers := r.peerManagers[1].Peers()
				return len(peers) == 2 && isComplete(peers[0]) && isComplete(peers[1])
			})
			if n := len(r.peerManagers[1].Peers()); n != 2 {
				t.Errorf("%d peers, want 2", n)
			}
		})
	}
}

func TestPeerManager_FollowsPeerToNewPort(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(1, 3)
	a, b := newHost(t, fed.Nodes["a"][0]), newHost(t, fed.Nodes["a"][1])
	c := newHost(t, fed.Nodes["a"][2])
	// Node a is not connected to the node that moves. It learns the new address only from b, in occasional exchanges.
	pmA := startPeerManager(t, a, newAccess(t, "a", fed.Document), PeerManagerConfig{
		Bootstrap: []string{joinAddress(b)},
		timing:    fastTiming(func(t *timing) { t.exchangeInterval = 100 * time.Millisecond }),
	})
	startPeerManager(t, b, newAccess(t, "a", fed.Document), PeerManagerConfig{})
	pmC, err := NewPeerManager(c, newAccess(t, "a", fed.Document), PeerManagerConfig{
		Bootstrap: []string{joinAddress(b)},
		timing:    fastTiming(),
		Logger:    discardLogger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "a and c are connected", func() bool { return areConnected(a, c) })
	was := c.Network().ListenAddresses()[0].String()
	if err := errors.Join(pmC.Close(), c.Close()); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "a sees that c is gone", func() bool {
		return a.Network().Connectedness(c.ID()) != network.Connected
	})
	check.Eventually(t, patience, "a says why", func() bool {
		i := slices.IndexFunc(pmA.Peers(), func(p PeerStatus) bool { return p.ID == c.ID().String() })
		return i >= 0 && pmA.Peers()[i].Reason != ""
	})

	// The node returns at another address, without a peer manager. It only connects to b and sends its address.
	c = newHost(t, fed.Nodes["a"][2])
	if now := c.Network().ListenAddresses()[0].String(); now == was {
		t.Fatalf("it came back on the same port %s: the test shows nothing", now)
	}
	connect(t, c, b)
	var response joinResponse
	request := joinRequest{Region: "a", Addresses: OwnAddresses(c), NoDocument: true}
	if err := Call(t.Context(), c, b.ID(), ProtocolJoin, &request, &response); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "a finds c again", func() bool { return areConnected(a, c) })
	for _, conn := range a.Network().ConnsToPeer(c.ID()) {
		if conn.Stat().Direction != network.DirOutbound {
			t.Error("c dialed a: the test does not show that a found it")
		}
	}
}

func TestPeerManager_ReconnectsFromAddressBook(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(1, 2+1)
	path := filepath.Join(t.TempDir(), "peers.json")
	b := newHost(t, fed.Nodes["a"][1])
	replicaKey := fsmtest.Key("replica")
	replica := newHost(t, replicaKey)
	startPeerManager(t, b, newAccessWithReplicas(t, fed, replica.ID()), PeerManagerConfig{})
	startPeerManager(t, replica, newAccessWithReplicas(t, fed, replica.ID()), PeerManagerConfig{
		Bootstrap: []string{joinAddress(b)},
	})

	a := newHost(t, fed.Nodes["a"][0])
	pmA, err := NewPeerManager(a, newAccessWithReplicas(t, fed, replica.ID()), PeerManagerConfig{
		BookPath: path, Bootstrap: []string{joinAddress(b)},
		timing: fastTiming(func(t *timing) { t.exchangeInterval = 50 * time.Millisecond }), Logger: discardLogger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "a is connected to the voter, and by it to the read replica", func() bool {
		return areConnected(a, b) && areConnected(a, replica)
	})
	check.Eventually(t, patience, "the read replica is one to a, and remembered", func() bool {
		return pmA.access.Role(replica.ID()) == ReadReplica && len(pmA.book.Addresses(replica.ID())) > 0
	})
	start := time.Now()
	check.Eventually(t, patience, "the file has both, for a node that is killed", func() bool {
		onDisk := OpenAddressBook(path, discardLogger())
		return len(onDisk.Addresses(b.ID())) > 0 && len(onDisk.Addresses(replica.ID())) > 0
	})
	if took := time.Since(start); check.TooSlow(took, 5*time.Second) {
		t.Errorf("the book was written %v after the peers were known: a region that is killed by then does not find itself again",
			took)
	}
	if err := errors.Join(pmA.Close(), a.Close()); err != nil {
		t.Fatal(err)
	}

	a = newHost(t, fed.Nodes["a"][0])
	access := newAccessWithReplicas(t, fed, replica.ID())
	startPeerManager(t, a, access, PeerManagerConfig{BookPath: path}).RecheckReadReplicas(1)
	check.Eventually(t, patience, "without --join a finds both again, and knows the read replica for one", func() bool {
		return areConnected(a, b) && areConnected(a, replica) && access.Role(replica.ID()) == ReadReplica
	})
}

func TestHandshake_SavesVotersAtOnce(t *testing.T) {
	fed := fsmtest.New(1, 3)
	joined, other := idOf(t, fed.Nodes["a"][0]), idOf(t, fed.Nodes["a"][1])
	record := PeerRecord{ID: []byte(other), Region: "a", Addresses: []string{testAddr(1).String()}}
	w := newFakeNetwork(idOf(t, fsmtest.Key("replica")))
	w.onCallJoin = func(peer.ID) (*joinResponse, error) { return &joinResponse{Peers: []PeerRecord{record}}, nil }

	path := filepath.Join(t.TempDir(), "peers.json")
	pm := newPeerManager(newAccess(t, "a", fed.Document), PeerManagerConfig{BookPath: path, Logger: discardLogger()}, w)
	defer pm.cancel()

	pm.handshake(joined)
	check.Equal(t, OpenAddressBook(path, discardLogger()).addressStrings(other), record.Addresses)
}

func TestLearn_IgnoresUnconfirmedPeers(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(2, 1)
	a := newHost(t, fed.Nodes["a"][0])
	replica := idOf(t, fsmtest.Key("replica"))
	pm := startPeerManager(t, a, newAccessWithReplicas(t, fed, replica), PeerManagerConfig{})
	where := []string{"/ip4/127.0.0.1/tcp/1"}
	node := fsmtest.Key("node")
	id := idOf(t, node)
	for name, r := range map[string]PeerRecord{
		"a stranger that is called a voter":        {ID: []byte(id), Region: "a", Role: "voter", Addresses: where},
		"a stranger that is called a read replica": {ID: []byte(id), Region: "a", Role: "read-replica", Addresses: where},
		"another region's voter as our own": {
			ID:        []byte(idOf(t, fed.Nodes["b"][0])),
			Region:    "a",
			Role:      "voter",
			Addresses: where,
		},
		"itself":      {ID: []byte(a.ID()), Region: "a", Role: "voter", Addresses: where},
		"no identity": {ID: []byte("x"), Region: "a", Role: "voter", Addresses: where},
	} {
		pm.Learn(a.ID(), []PeerRecord{r})
		if got := pm.book.Peers(); len(got) != 0 {
			t.Errorf("%s was remembered", name)
		}
	}

	pm.Learn(a.ID(), []PeerRecord{
		{ID: []byte(replica), Region: "a", Role: "read-replica", Addresses: where},
	})
	if got := pm.book.Peers(); len(got) != 1 {
		t.Error("a read replica of the ledger was not remembered")
	}
}

func TestPeerManager_RejectsInvalidConfig(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	h := newHost(t, fed.Nodes["a"][0])
	for name, cfg := range map[string]PeerManagerConfig{
		"malformed bootstrap": {Bootstrap: []string{"localhost:1"}},
	} {
		cfg.Logger = discardLogger()
		if pm, err := NewPeerManager(h, newAccess(t, "a", fed.Document), cfg); err == nil {
			_ = pm.Close()
			t.Errorf("%s was taken", name)
		}
	}
}

func TestPeerManager_BacksOffAfterFailedDials(t *testing.T) {
	refuse := func(w *fakeNetwork, _ *PeerManager) {
		w.onDial = func(peer.ID) error { return errors.New("connection refused") }
	}
	runOnFakeNetwork(t, refuse, func(t *testing.T, pm *PeerManager, w *fakeNetwork, other peer.ID) {
		advanceClock(10 * time.Minute)
		synctest.Wait() // for a dial that is due now
		dials := w.dialTimes(other)

		// 0.5+1+2+4+8+16 s, then every 30 s: about 25 dials in ten minutes.
		if n := len(dials); n < 18 || n > 34 {
			t.Errorf("%d dials in ten minutes: %v", n, dials)
		}

		last := dials[len(dials)-1] - dials[len(dials)-2]
		if last < 22*time.Second || last > 38*time.Second+targetsTTL {
			t.Errorf("the last pause is %v, want 30 s give or take a quarter, and until the peer manager runs", last)
		}

		// New addresses are tried at once.
		pm.Learn(other, []PeerRecord{{ID: []byte(other), Region: "a", Addresses: []string{"/ip4/10.0.0.1/tcp/1"}}})
		advanceClock(time.Second)
		if n := len(w.dialTimes(other)); n <= len(dials) {
			t.Errorf("%d dials after news, want %d", n, len(dials)+1)
		}
	})
}

func TestPeerManager_RedialsLostPeerImmediately(t *testing.T) {
	runOnFakeNetwork(t, nil, func(t *testing.T, pm *PeerManager, w *fakeNetwork, other peer.ID) {
		advanceClock(time.Minute)
		if n := len(w.dialTimes(other)); n != 1 {
			t.Fatalf("%d dials to a peer that stays", n)
		}

		w.disconnect(other)
		advanceClock(wakeDelay) // the peer manager may have checked just before
		synctest.Wait()
		if n := len(w.dialTimes(other)); n != 2 || !w.isConnected(other) {
			t.Errorf("%d dials after the loss, connected %v", n, w.isConnected(other))
		}

		advanceClock(5 * time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()

		if w.joinCalls < 5 || w.joinCalls > 8 {
			t.Errorf("%d exchanges in six minutes, want a greeting each time, and others further and further apart, since they bring nothing",
				w.joinCalls)
		}
	})
}

func TestPeerManager_BacksOffAfterFailedHandshakes(t *testing.T) {
	hangUp := func(w *fakeNetwork, pm *PeerManager) {
		w.onCallJoin = func(p peer.ID) (*joinResponse, error) {
			w.connected[p] = false
			go pm.onDisconnect(p)
			return nil, errors.New("stream reset")
		}
	}
	runOnFakeNetwork(t, hangUp, func(t *testing.T, _ *PeerManager, w *fakeNetwork, other peer.ID) {
		advanceClock(10 * time.Minute)
		if n := len(w.dialTimes(other)); n < 10 || n > 40 {
			t.Errorf("%d dials in ten minutes to a peer that hangs up", n)
		}
	})
}

func TestPeerManager_ClosesDeadConnection(t *testing.T) {
	runOnFakeNetwork(t, nil, func(t *testing.T, pm *PeerManager, w *fakeNetwork, other peer.ID) {
		advanceClock(time.Minute)
		w.mu.Lock()
		dead := true
		w.onPing = func(ctx context.Context, _ peer.ID) error {
			w.mu.Lock()
			silent := dead
			w.mu.Unlock()
			if !silent {
				return errors.New("protocols not supported") // this also shows that the peer is alive
			}
			<-ctx.Done()
			return ctx.Err()
		}
		w.mu.Unlock()
		advanceClock(80 * time.Second)
		w.mu.Lock()
		drops := w.disconnects
		dead = false
		w.mu.Unlock()
		if drops < 1 {
			t.Error("a connection that answers no pings was kept")
		}

		advanceClock(2 * time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()

		if w.disconnects > drops+1 || !w.connected[other] {
			t.Errorf("%d drops after it lives again, connected %v", w.disconnects-drops, w.connected[other])
		}
	})
}

// One address is enough for a whole federation. The node at this address tells other voters how to reach each other, in
// the same region and in different ones.
func TestPeerManager_DiscoversFederationFromOneAddress(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(3, 3)
	regions := map[string][]host.Host{}
	var known string
	for _, name := range []string{"a", "b", "c"} {
		for _, key := range fed.Nodes[name] {
			h := newHost(t, key, onTCP)
			cfg := PeerManagerConfig{}
			if known == "" {
				known = joinAddress(h)
			} else {
				cfg.Bootstrap = []string{known}
			}
			startPeerManager(t, h, newAccess(t, name, fed.Document), cfg)
			regions[name] = append(regions[name], h)
		}
	}

	connected := func(from host.Host, region string) (n int) {
		for _, to := range regions[region] {
			if from.Network().Connectedness(to.ID()) == network.Connected {
				n++
			}
		}
		return n
	}

	for i, h := range regions["b"] {
		check.Eventually(t, patience, fmt.Sprintf("voter %d of b is connected to the others of b", i), func() bool {
			return connected(h, "b") == 2
		})
		check.Eventually(t, patience, fmt.Sprintf("voter %d of b is connected to two of c", i), func() bool {
			return connected(h, "c") >= foreignPerRegion
		})
	}
}

// Operators start every node with the same --join, including the node that it names.
func TestPeerManager_AcceptsOwnBootstrapAddress(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(1, 3)
	a, b := newHost(t, fed.Nodes["a"][0]), newHost(t, fed.Nodes["a"][1])
	for _, h := range []host.Host{a, b} {
		startPeerManager(t, h, newAccess(t, "a", fed.Document), PeerManagerConfig{Bootstrap: []string{joinAddress(a)}})
	}

	check.Eventually(t, patience, "they are connected", func() bool { return areConnected(a, b) })

	// A node without a document cannot join through itself.
	if _, err := Join(t.Context(), a, JoinConfig{Addresses: []string{joinAddress(a)}}); err == nil || !strings.Contains(err.Error(), "pass the address of another node") {
		t.Errorf("Join by itself: %v", err)
	}
}

func TestLearn_RequiresMatchingRegion(t *testing.T) {
	fed := fsmtest.New(2, 1)
	pm := newPeerManager(newAccess(t, "a", fed.Document), PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(idOf(t, fed.Nodes["a"][0])))
	defer pm.cancel()

	other := idOf(t, fed.Nodes["b"][0])
	learn := func(region string) int {
		pm.Learn(other, []PeerRecord{{ID: []byte(other), Region: region, Addresses: []string{"/ip4/10.0.0.1/tcp/1"}}})
		return len(pm.book.Addresses(other))
	}
	if n := learn("a"); n != 0 {
		t.Errorf("an address was learned of a voter of b that was told to be of a")
	}
	if n := learn("b"); n != 1 {
		t.Errorf("%d addresses were learned", n)
	}
}

// recordingHistories collects the addresses of alleged voters, which the real one stores as hints.
type recordingHistories struct {
	noHistories
	addresses []string
}

func (h *recordingHistories) OnUnknownVoter(_, _ peer.ID, _ string, addresses []string) {
	h.addresses = append(h.addresses, addresses...)
}

func TestLearn_AcceptsAddressesFromOwnOrVotersRegion(t *testing.T) {
	fed := fsmtest.New(3, 3)
	voter := func(region string, i int) peer.ID { return idOf(t, fed.Nodes[region][i]) }

	// Region c also lists the voters of the others as its own.
	claimed := map[peer.ID]ForeignVoter{voter("a", 1): {Regions: []string{"c"}}, voter("b", 1): {Regions: []string{"c"}}}
	cfg := AccessConfig{Region: "a", Foreign: func() map[peer.ID]ForeignVoter { return claimed }}

	for name, c := range map[string]struct {
		from, about peer.ID
		region      string // in the record
		isJoined    bool   // --join names the sender
		isUnknown   bool   // the node has no address yet
		want        int
	}{
		"a third region about an unknown node": {from: voter("c", 2), about: voter("b", 1), region: "b", isUnknown: true, want: 1},
		"a stranger about an unknown node":     {from: idOf(t, fsmtest.Key("x")), about: voter("b", 1), region: "b", isUnknown: true},
		"this region about itself":             {from: voter("a", 2), about: voter("a", 1), region: "a", want: 1},
		"this region about another":            {from: voter("a", 2), about: voter("b", 1), region: "b", want: 1},
		"another region about itself":          {from: voter("b", 2), about: voter("b", 1), region: "b", want: 1},
		"another region about this one":        {from: voter("c", 2), about: voter("a", 1), region: "a"},
		"another region about a third":         {from: voter("c", 2), about: voter("b", 1), region: "b"},
		"a region that claims this voter":      {from: voter("c", 2), about: voter("a", 1), region: "c"},
		"a region that claims a third's":       {from: voter("c", 2), about: voter("b", 1), region: "c"},
		"a stranger":                           {from: idOf(t, fsmtest.Key("x")), about: voter("b", 1), region: "b"},
		"the node that the operator has named": {from: voter("c", 2), about: voter("b", 1), region: "b", isJoined: true, want: 1},
	} {
		access := newAccessWith(t, cfg, fed.Document)
		histories := &recordingHistories{}
		pm := newPeerManager(access, PeerManagerConfig{Histories: histories}, newFakeNetwork(voter("a", 0)))
		if c.isJoined {
			check.NoError(t, pm.setBootstrap([]string{"/ip4/10.0.0.9/tcp/1/p2p/" + c.from.String()}))
		}

		if !c.isUnknown {
			pm.book.Learn(c.about, []string{"/ip4/10.0.0.2/tcp/1"})
		}
		known := len(pm.book.Addresses(c.about))

		where := []string{"/ip4/10.0.0.1/tcp/1"}
		pm.Learn(c.from, []PeerRecord{{ID: []byte(c.about), Region: c.region, Role: "voter", Addresses: where}})
		if got := len(pm.book.Addresses(c.about)) - known + len(histories.addresses); got != c.want {
			t.Errorf("%s: stored %d addresses, want %d", name, got, c.want)
		}
		pm.cancel()
	}
}

func TestLearn_LooksUpUnknownReadReplicaOnce(t *testing.T) {
	fed := fsmtest.New(1, 1)
	lookups := 0
	access := newAccessWith(t, AccessConfig{Region: "a", ReadReplica: func(peer.ID) (time.Time, error) {
		lookups++
		return time.Time{}, ErrUnauthorized
	}}, fed.Document)
	pm := newPeerManager(access, PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(idOf(t, fsmtest.Key("self"))))
	defer pm.cancel()

	voter := idOf(t, fed.Nodes["a"][0])
	learn := func(id peer.ID) []PeerRecord {
		records := []PeerRecord{
			{ID: []byte(id), Role: "read-replica", Region: "a", Addresses: []string{"/ip4/10.0.0.1/tcp/1"}},
		}
		pm.Learn(voter, records)
		return records
	}

	pm.storePendingReplicas(learn(idOf(t, fsmtest.Key("other"))))
	if lookups != 1 {
		t.Errorf("a handshake looked up an unknown read replica %d times, want once", lookups)
	}

	// A bootstrap voter has no grant, whatever another node calls it.
	learn(voter)
	if len(pm.book.Addresses(voter)) == 0 {
		t.Error("the address of a node in the document was dropped, want it stored")
	}
}

func TestRedialBackoff(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := timing{
			redialMin: time.Duration(rapid.Int64Range(1, 1e9).Draw(t, "base")),
			redialMax: time.Duration(rapid.Int64Range(1, 1e12).Draw(t, "max")),
		}
		n := rapid.IntRange(1, 1000).Draw(t, "failures")
		want := b.redialMin
		for range n - 1 {
			if want < b.redialMax {
				want *= 2
			}
		}

		want = min(want, b.redialMax)
		if got := b.redialBackoff(n); got < want*3/4 || got > want*5/4+1 {
			t.Fatalf("wait %v after %d failures, want %v give or take a quarter", got, n, want)
		}
	})
}
