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
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func linked(a, b host.Host) bool {
	return a.Network().Connectedness(b.ID()) == network.Connected && b.Network().Connectedness(a.ID()) == network.Connected
}

func TestKeepersFindEachOtherByOneAddress(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		t.Run(name, func(t *testing.T) {
			noLeaks(t)
			fed := fsmtest.New(1, 3) // the document has no addresses
			r := &regionKit{fed: fed}
			for i, key := range fed.Nodes["a"] {
				h := newHost(t, key, listen)
				cfg := PeerManagerConfig{timing: fastTiming(func(t *timing) { t.pingInterval = time.Second })}
				if i > 0 {
					cfg.Bootstrap = []string{multiaddr(r.hosts[0])}
				}
				r.hosts = append(r.hosts, h)
				r.keepers = append(r.keepers, newPeerManagerFor(t, h, newAccess(t, "a", fed.Document), cfg))
			}

			// The second and third voter get each other's addresses from the first.
			check.Eventually(t, patience, "the second and third voter are connected", func() bool {
				return linked(r.hosts[1], r.hosts[2])
			})
			whole := func(p PeerStatus) bool {
				id, err := peer.Decode(p.ID)
				agent, _ := r.hosts[1].Peerstore().Get(id, "AgentVersion")
				return err == nil && agent == "bizra/dev" && p.Connected && p.Role == "voter" && p.Region == "a" &&
					len(p.Addresses) > 0 && p.LatencyMillis > 0 && p.Reason == ""
			}

			check.Eventually(t, patience, "all is known of both", func() bool {
				peers := r.keepers[1].Peers()
				return len(peers) == 2 && whole(peers[0]) && whole(peers[1])
			})
			if n := len(r.keepers[1].Peers()); n != 2 {
				t.Errorf("%d peers, want 2", n)
			}
		})
	}
}

func TestKeeperFollowsAPeerToAnotherPort(t *testing.T) {
	check.E2E(t)

	noLeaks(t)
	fed := fsmtest.New(1, 3)
	a, b := newHost(t, fed.Nodes["a"][0]), newHost(t, fed.Nodes["a"][1])
	c := newHost(t, fed.Nodes["a"][2])
	// Node a is not connected to the node that moves. It learns the new address only from b, in occasional exchanges.
	ka := newPeerManagerFor(t, a, newAccess(t, "a", fed.Document), PeerManagerConfig{
		Bootstrap: []string{multiaddr(b)},
		timing:    fastTiming(func(t *timing) { t.exchangeInterval = 100 * time.Millisecond }),
	})
	newPeerManagerFor(t, b, newAccess(t, "a", fed.Document), PeerManagerConfig{})
	kc, err := NewPeerManager(c, newAccess(t, "a", fed.Document), PeerManagerConfig{
		Bootstrap: []string{multiaddr(b)},
		timing:    fastTiming(),
		Logger:    quiet(),
	})
	if err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "a and c are connected", func() bool { return linked(a, c) })
	was := c.Network().ListenAddresses()[0].String()
	if err := errors.Join(kc.Close(), c.Close()); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "a sees that c is gone", func() bool {
		return a.Network().Connectedness(c.ID()) != network.Connected
	})
	check.Eventually(t, patience, "a says why", func() bool {
		i := slices.IndexFunc(ka.Peers(), func(p PeerStatus) bool { return p.ID == c.ID().String() })
		return i >= 0 && ka.Peers()[i].Reason != ""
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
	check.Eventually(t, patience, "a finds c again", func() bool { return linked(a, c) })
	for _, conn := range a.Network().ConnsToPeer(c.ID()) {
		if conn.Stat().Direction != network.DirOutbound {
			t.Error("c dialed a: the test does not show that a found it")
		}
	}
}

func TestKeeperRemembersAcrossRestarts(t *testing.T) {
	check.E2E(t)

	noLeaks(t)
	fed := fsmtest.New(1, 2+1)
	path := filepath.Join(t.TempDir(), "peers.json")
	b := newHost(t, fed.Nodes["a"][1])
	memberKey := fsmtest.Key("member")
	m := newHost(t, memberKey)
	newPeerManagerFor(t, b, withMembers(t, fed, m.ID()), PeerManagerConfig{})
	newPeerManagerFor(t, m, withMembers(t, fed, m.ID()), PeerManagerConfig{
		Bootstrap: []string{multiaddr(b)},
	})

	a := newHost(t, fed.Nodes["a"][0])
	ka, err := NewPeerManager(a, withMembers(t, fed, m.ID()), PeerManagerConfig{
		BookPath: path, Bootstrap: []string{multiaddr(b)},
		timing: fastTiming(func(t *timing) { t.exchangeInterval = 50 * time.Millisecond }), Logger: quiet(),
	})
	if err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "a is connected to the voter, and by it to the member", func() bool {
		return linked(a, b) && linked(a, m)
	})
	check.Eventually(t, patience, "the member is one to a, and remembered", func() bool {
		return ka.access.Role(m.ID()) == ReadReplica && len(ka.book.Addresses(m.ID())) > 0
	})
	began := time.Now()
	check.Eventually(t, patience, "the file has both, for a node that is killed", func() bool {
		onDisk := OpenAddressBook(path, quiet())
		return len(onDisk.Addresses(b.ID())) > 0 && len(onDisk.Addresses(m.ID())) > 0
	})
	if took := time.Since(began); check.TooSlow(took, 5*time.Second) {
		t.Errorf("the book was written %v after the peers were known: a region that is killed by then does not find itself again",
			took)
	}
	if err := errors.Join(ka.Close(), a.Close()); err != nil {
		t.Fatal(err)
	}

	a = newHost(t, fed.Nodes["a"][0])
	access := withMembers(t, fed, m.ID())
	newPeerManagerFor(t, a, access, PeerManagerConfig{BookPath: path}).RecheckReadReplicas(1)
	check.Eventually(t, patience, "without --join a finds both again, and knows the member for one", func() bool {
		return linked(a, b) && linked(a, m) && access.Role(m.ID()) == ReadReplica
	})
}

func TestKeeperPassesOverHearsayAboutStrangers(t *testing.T) {
	check.E2E(t)

	noLeaks(t)
	fed := fsmtest.New(2, 1)
	a := newHost(t, fed.Nodes["a"][0])
	member := idOf(t, fsmtest.Key("member"))
	pm := newPeerManagerFor(t, a, withMembers(t, fed, member), PeerManagerConfig{})
	where := []string{"/ip4/127.0.0.1/tcp/1"}
	node := fsmtest.Key("node")
	id := idOf(t, node)
	for name, r := range map[string]PeerRecord{
		"a stranger that is called a voter":  {ID: []byte(id), Region: "a", Role: "voter", Addresses: where},
		"a stranger that is called a member": {ID: []byte(id), Region: "a", Role: "read-replica", Addresses: where},
		"another region's voter as our own": {
			ID:        []byte(idOf(t, fed.Nodes["b"][0])),
			Region:    "a",
			Role:      "voter",
			Addresses: where,
		},
		"itself":      {ID: []byte(a.ID()), Region: "a", Role: "voter", Addresses: where},
		"no identity": {ID: []byte("x"), Region: "a", Role: "voter", Addresses: where},
	} {
		pm.Learn("", []PeerRecord{r})
		if got := pm.book.Peers(); len(got) != 0 {
			t.Errorf("%s was remembered", name)
		}
	}

	pm.Learn("", []PeerRecord{
		{ID: []byte(member), Region: "a", Role: "read-replica", Addresses: where},
	})
	if got := pm.book.Peers(); len(got) != 1 {
		t.Error("a member of the ledger was not remembered")
	}
}

func TestJoinAnswerIsBounded(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 3)
	h := newHost(t, fed.Nodes["a"][0])
	access := newAccess(t, "a", fed.Document)
	book := OpenAddressBook("", quiet())
	j := &joinServer{host: h, access: access, book: book, onNewAddress: func(peer.ID) {}, histories: noHistories{}}
	for i := range 2 * JoinPeersMax {
		key := fsmtest.Key(fmt.Sprint("member-", i))
		id := idOf(t, key)
		remember(access, id, time.Hour)
		var addrs []ma.Multiaddr
		for n := range AddressesMax {
			addrs = append(addrs, ma.StringCast(fmt.Sprintf("/dns4/n%d.%s/tcp/%d", i, strings.Repeat("x", 200), n+1)))
		}
		book.Confirm(id, addrStrings(addrs))
	}

	caller, member := idOf(t, fed.Nodes["a"][1]), idOf(t, fsmtest.Key("member-0"))
	response, err := j.handle(t.Context(), caller, &joinRequest{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}

	b, err := Marshal(response)
	if err != nil {
		t.Fatal(err)
	}
	if n := len(response.Peers); n > JoinPeersMax || n < 100 {
		t.Errorf("%d peers told", n)
	}
	if len(b) > JoinPeersBytesMax+len(response.Document)+1024 || len(b) > JoinResponseBytesMax {
		t.Errorf("answer of %d bytes, document of %d", len(b), len(response.Document))
	}
	if peer.ID(response.Peers[0].ID) != h.ID() || slices.ContainsFunc(response.Peers, func(r PeerRecord) bool { return peer.ID(r.ID) == caller }) {
		t.Error("the answerer must come first, the caller not at all")
	}

	response, err = j.handle(t.Context(), member, &joinRequest{Region: "a"})
	if err != nil || len(response.Peers) > 3+replicaSampleSize || len(response.Peers) < replicaSampleSize {
		t.Errorf("a member was told of %d peers (%v), want its region's voters and %d others",
			len(response.Peers), err, replicaSampleSize)
	}
	if _, err := (&joinServer{host: h, access: newAccess(t, "a", nil), book: book}).handle(t.Context(), caller, &joinRequest{Region: "a"}); err == nil {
		t.Error("answered without a document")
	}
}

func TestKeeperConfigRefused(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	h := newHost(t, fed.Nodes["a"][0])
	for name, cfg := range map[string]PeerManagerConfig{
		"malformed bootstrap": {Bootstrap: []string{"localhost:1"}},
	} {
		cfg.Logger = quiet()
		if pm, err := NewPeerManager(h, newAccess(t, "a", fed.Document), cfg); err == nil {
			_ = pm.Close()
			t.Errorf("%s was taken", name)
		}
	}
}

func TestKeeperBacksOffInVirtualTime(t *testing.T) {
	refuse := func(w *wire, _ *PeerManager) {
		w.dial = func(peer.ID) error { return errors.New("connection refused") }
	}
	virtual(t, refuse, func(t *testing.T, pm *PeerManager, w *wire, other peer.ID) {
		elapse(10 * time.Minute)
		synctest.Wait() // for a dial that is due now
		dials := w.dialed(other)

		// 0.5+1+2+4+8+16 s, then every 30 s: about 25 dials in ten minutes.
		if n := len(dials); n < 18 || n > 34 {
			t.Errorf("%d dials in ten minutes: %v", n, dials)
		}

		last := dials[len(dials)-1] - dials[len(dials)-2]
		if last < 22*time.Second || last > 38*time.Second+targetsTTL {
			t.Errorf("the last pause is %v, want 30 s give or take a quarter, and until the keeper looks", last)
		}

		// New addresses are tried at once.
		pm.Learn("", []PeerRecord{{ID: []byte(other), Region: "a", Addresses: []string{"/ip4/10.0.0.1/tcp/1"}}})
		elapse(time.Second)
		if n := len(w.dialed(other)); n <= len(dials) {
			t.Errorf("%d dials after news, want %d", n, len(dials)+1)
		}
	})
}

func TestKeeperDialsALostPeerAtOnce(t *testing.T) {
	virtual(t, nil, func(t *testing.T, pm *PeerManager, w *wire, other peer.ID) {
		elapse(time.Minute)
		if n := len(w.dialed(other)); n != 1 {
			t.Fatalf("%d dials to a peer that stays", n)
		}

		w.disconnect(other)
		elapse(wakeDelay) // the peer manager may have checked just before
		synctest.Wait()
		if n := len(w.dialed(other)); n != 2 || !w.isConnected(other) {
			t.Errorf("%d dials after the loss, connected %v", n, w.isConnected(other))
		}

		elapse(5 * time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()

		if w.asks < 5 || w.asks > 8 {
			t.Errorf("%d exchanges in six minutes, want a greeting each time, and others further and further apart, since they bring nothing",
				w.asks)
		}
	})
}

func TestKeeperDoesNotHammerAPeerThatHangsUp(t *testing.T) {
	hangUp := func(w *wire, pm *PeerManager) {
		w.talk = func(p peer.ID) (*joinResponse, error) {
			w.up[p] = false
			go pm.onDisconnect(p)
			return nil, errors.New("stream reset")
		}
	}
	virtual(t, hangUp, func(t *testing.T, _ *PeerManager, w *wire, other peer.ID) {
		elapse(10 * time.Minute)
		if n := len(w.dialed(other)); n < 10 || n > 40 {
			t.Errorf("%d dials in ten minutes to a peer that hangs up", n)
		}
	})
}

func TestKeeperDropsADeadConnection(t *testing.T) {
	virtual(t, nil, func(t *testing.T, pm *PeerManager, w *wire, other peer.ID) {
		elapse(time.Minute)
		w.mu.Lock()
		dead := true
		w.pong = func(ctx context.Context, _ peer.ID) error {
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
		elapse(80 * time.Second)
		w.mu.Lock()
		drops := w.drops
		dead = false
		w.mu.Unlock()
		if drops < 1 {
			t.Error("a connection that answers no pings was kept")
		}

		elapse(2 * time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()

		if w.drops > drops+1 || !w.up[other] {
			t.Errorf("%d drops after it lives again, connected %v", w.drops-drops, w.up[other])
		}
	})
}

func TestKeeperTargets(t *testing.T) {
	fed := fsmtest.New(1, 5)
	var members []peer.ID
	for i := range 20 {
		members = append(members, idOf(t, fsmtest.Key(fmt.Sprint("member-", i))))
	}

	slices.Sort(members)
	a := newAccess(t, "a", fed.Document)
	for i := range members {
		key := fsmtest.Key(fmt.Sprint("member-", i))
		remember(a, idOf(t, key), time.Hour)
	}

	at, _ := slices.BinarySearch(members, members[7])
	for name, c := range map[string]struct {
		self   peer.ID
		voters int
	}{"a voter": {idOf(t, fed.Nodes["a"][0]), 4}, "a member": {members[at], 1}} {
		t.Run(name, func(t *testing.T) {
			pm := newPeerManager(a, PeerManagerConfig{Logger: quiet()}, newWire(c.self))
			defer pm.cancel()

			for i, id := range members {
				pm.book.Confirm(id, addrStrings([]ma.Multiaddr{addr(i)}))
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
				t.Errorf("%d voters and %d members are wanted, want %d and 1", voters, len(kept), c.voters)
			}
			if follows := members[(at+1)%len(members)]; name == "a member" && !slices.Contains(kept, follows) {
				t.Errorf("the member that follows in the order of IDs is not wanted")
			}
		})
	}

	if err := a.SetDocument(fsmtest.New(1, 5, func(d *federation.Document) {
		d.Regions[0].Voters[1].Addresses = []string{"/ip4/10.9.9.9/tcp/1"}
	}).Document); err != nil {
		t.Fatal(err)
	}

	pm := newPeerManager(a, PeerManagerConfig{Logger: quiet()}, newWire(members[0]))
	defer pm.cancel()

	if got := fmt.Sprint(pm.knownAddresses(idOf(t, fed.Nodes["a"][1]))); got != "[/ip4/10.9.9.9/tcp/1]" {
		t.Errorf("addresses by the document: %s", got)
	}
}

// TestANeighborIsKeptForAWhile: while a region starts, a member learns of nearer and nearer members. It must not
// connect to each of them.
func TestANeighborIsKeptForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(1, 1)
		var members []peer.ID
		a := newAccess(t, "a", fed.Document)
		for i := range 4 {
			key := fsmtest.Key(fmt.Sprint("member-", i))
			members = append(members, idOf(t, key))
			remember(a, members[i], time.Hour)
		}

		slices.Sort(members)
		w := newWire(members[0])
		pm := newPeerManager(a, PeerManagerConfig{Logger: quiet()}, w)
		w.lost = pm.onDisconnect
		hear := func(i int) {
			pm.book.Confirm(members[i], addrStrings([]ma.Multiaddr{addr(i)}))
			pm.onNewAddress(members[i])
		}
		holds := func(want int) {
			t.Helper()
			for i, id := range members {
				if w.isConnected(id) != (i == want) {
					t.Errorf("after %v it is connected to member %d: %v; it is to hold to %d alone",
						time.Since(w.began), i, w.isConnected(id), want)
				}
			}
		}

		pm.startTasks()
		hear(3)
		elapse(time.Second)
		hear(2)
		elapse(neighborTTL/2 - 2*time.Second)
		holds(3)
		elapse(neighborTTL/2 + targetsTTL + 2*time.Second)
		holds(2)
		hear(1)
		elapse(time.Second)
		holds(2)
		w.mu.Lock()
		w.dial = func(p peer.ID) error {
			if p == members[2] {
				return errors.New("it is gone")
			}
			return nil
		}
		w.mu.Unlock()
		w.disconnect(members[2])
		elapse(2 * targetsTTL)
		holds(1)
		if err := pm.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestMembersAreSpreadOverTheVoters: members that all joined through one voter do not all stay connected to it.
func TestMembersAreSpreadOverTheVoters(t *testing.T) {
	fed := fsmtest.New(1, 5)
	through := idOf(t, fed.Nodes["a"][0])
	turned := make(map[peer.ID]int)
	for i := range 100 {
		wire := newWire(idOf(t, fsmtest.Key(fmt.Sprint("member-", i))))
		wire.up[through] = true
		pm := newPeerManager(newAccess(t, "a", fed.Document), PeerManagerConfig{Logger: quiet()}, wire)
		wants := func() (ids []peer.ID) {
			for id, wanted := range pm.wantedPeers(time.Now()) {
				if wanted && id != through {
					ids = append(ids, id)
				}
			}
			return ids
		}

		first := wants()
		if len(first) > 1 {
			t.Fatalf("a member wants %d voters beside the one that it joined through", len(first))
		}
		if len(first) == 0 {
			turned[through]++
			pm.cancel()
			continue
		}

		turned[first[0]]++
		pm.peers[first[0]] = &peerState{dialFailures: 1, nextDial: time.Now().Add(time.Hour)}
		if second := wants(); len(second) > 1 || len(second) == 1 && second[0] == first[0] {
			t.Errorf("after a failure it wants %v, and before %v", second, first)
		}
		pm.cancel()
	}

	for id, n := range turned {
		if n < 10 || n > 30 || len(turned) != 5 {
			t.Errorf("%d of 100 members turn to voter %v of %d", n, id, len(turned))
		}
	}
}

// TestAMemberIsNotToldWhatItWouldForget checks that a member with many known members ignores exactly those new ones
// that it would forget again.
func TestAMemberIsNotToldWhatItWouldForget(t *testing.T) {
	const crowd = 100
	fed := fsmtest.New(1, 3)
	var ids []peer.ID
	for i := range crowd {
		key := fsmtest.Key(fmt.Sprint("member-", i))
		ids = append(ids, idOf(t, key))
	}

	for _, self := range ids {
		a := withMembers(t, fed, ids...)
		pm := newPeerManager(a, PeerManagerConfig{Logger: quiet()}, newWire(self))
		tell := func() {
			var records []PeerRecord
			for _, id := range ids {
				records = append(records, PeerRecord{
					ID:        []byte(id),
					Region:    "a",
					Role:      "read-replica",
					Addresses: []string{"/ip4/10.0.0.1/tcp/1"},
				})
			}

			pm.Learn("", records)
		}

		tell()
		pm.wantedPeers(time.Now())
		kept := pm.book.Peers()
		if len(kept) != replicaPeersMax {
			t.Fatalf("%d members are remembered, want %d", len(kept), replicaPeersMax)
		}

		for _, id := range ids {
			if spared := pm.wouldPruneReplica(id); id != self && spared == slices.Contains(kept, id) {
				t.Errorf("a member that is remembered, or is not, is passed over: %v", spared)
			}
		}

		before := a.replicaCacheVersion
		tell()
		if now := pm.book.Peers(); !slices.Equal(now, kept) || a.replicaCacheVersion != before {
			t.Errorf("told again of all, it remembers %d and has changed its mind %d times",
				len(now), a.replicaCacheVersion-before)
		}
		pm.cancel()
	}
}

// TestConnectionsAbroadAreMatched checks that if a voter wants a connection to a voter of another region, that voter
// wants it too.
func TestConnectionsAbroadAreMatched(t *testing.T) {
	const regions, voters = 4, 5
	fed := fsmtest.New(regions, voters)
	want := map[[2]peer.ID]bool{}
	for _, r := range fed.Document.Regions {
		a := newAccess(t, r.Name, fed.Document)
		for _, key := range fed.Nodes[r.Name] {
			self := idOf(t, key)
			pm := newPeerManager(a, PeerManagerConfig{Logger: quiet()}, newWire(self))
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
