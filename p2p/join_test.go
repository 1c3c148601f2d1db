package p2p

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// testRegion holds the voters of a region, each with a peer manager.
type testRegion struct {
	fed          *fsmtest.Federation
	hosts        []host.Host
	accesses     []*Access
	peerManagers []*PeerManager
}

// newRegion starts the voters of a region without connecting them.
func newRegion(t *testing.T, name string, fed *fsmtest.Federation, listen string) *testRegion {
	t.Helper()
	r := &testRegion{fed: fed}
	for _, key := range fed.Nodes[name] {
		h := newHost(t, key, listen)
		a := newAccess(t, name, fed.Document)
		r.hosts, r.accesses = append(r.hosts, h), append(r.accesses, a)
		r.peerManagers = append(r.peerManagers, startPeerManager(t, h, a, PeerManagerConfig{}))
	}
	return r
}

// deadAddress returns an address with a valid identity on which nothing listens.
func deadAddress(t *testing.T) string {
	t.Helper()
	h := newHost(t, fsmtest.Key("dead"))
	address := joinAddress(h)
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	return address
}

// silentAddress returns an address that accepts connections and never answers.
func silentAddress(t *testing.T, accepted *atomic.Int32) string {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	done := make(chan struct{})
	go func() {
		defer close(done)

		var held []net.Conn
		for {
			c, err := l.Accept()
			if err != nil {
				for _, c := range held {
					_ = c.Close()
				}
				return
			}
			accepted.Add(1)
			held = append(held, c)
		}
	}()
	t.Cleanup(func() { _ = l.Close(); <-done })
	port := l.Addr().(*net.TCPAddr).Port
	return fmt.Sprintf("/ip4/127.0.0.1/tcp/%d/p2p/%s", port, idOf(t, fsmtest.Key("silent")))
}

func TestJoin_SkipsUnreachablePeers(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		t.Run(name, func(t *testing.T) {
			checkGoroutineLeaks(t)
			fed := fsmtest.New(2, 3)
			r := newRegion(t, "a", fed, listen)
			r.peerManagers[0].Learn(r.hosts[2].ID(), []PeerRecord{
				{ID: []byte(r.hosts[1].ID()), Region: "a", Addresses: OwnAddresses(r.hosts[1])},
			})
			var silent atomic.Int32
			replica := newHostWith(t, Config{Key: fsmtest.Key("replica"), Listen: []string{onTCP, onQUIC}})
			addCachedReplica(r.accesses[0], replica.ID(), time.Hour)
			pin := fed.Document.Digest()
			start := time.Now()
			joined, err := Join(t.Context(), replica, JoinConfig{
				Addresses: []string{deadAddress(t), silentAddress(t, &silent), joinAddress(r.hosts[0])},
				Region:    "a", Pin: &pin, Logger: discardLogger(),
			})
			if err != nil {
				t.Fatal(err)
			}
			if silent.Load() == 0 {
				t.Error("the silent peer was never tried: the test shows nothing")
			}
			if d := time.Since(start); check.TooSlow(d, 4*time.Second) {
				t.Errorf("took %v: one silent peer held up the others", d)
			}
			if joined.From != r.hosts[0].ID() || joined.Document.Digest() != pin || joined.Role != "read-replica" {
				t.Errorf("from %v, role %q", joined.From, joined.Role)
			}

			known := map[peer.ID]PeerRecord{}
			for _, p := range joined.Peers {
				known[peer.ID(p.ID)] = p
			}

			for i := range 2 {
				if p := known[r.hosts[i].ID()]; p.Role != "voter" || len(p.Addresses) == 0 {
					t.Errorf("voter %d was told as %+v", i+1, p)
				}
			}

			if got := r.peerManagers[0].book.Addresses(replica.ID()); len(got) == 0 {
				t.Error("the joiner's addresses were not remembered")
			}
		})
	}
}

func TestJoin_RetriesUntilPeerStarts(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(1, 1)
	key := fed.Nodes["a"][0]
	first := newHost(t, key)
	address := joinAddress(first)
	listen := first.Network().ListenAddresses()[0].String()
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}

	replica := newHost(t, fsmtest.Key("replica"))
	type result struct {
		joined *Joined
		err    error
	}
	done := make(chan result, 1)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	go func() {
		joined, err := Join(ctx, replica, JoinConfig{Addresses: []string{address}, Known: KnownFrom(fed.Document, "a"), Logger: discardLogger()})
		done <- result{joined, err}
	}()
	assertConsistently(t, "joining goes on while the peer is down", 400*time.Millisecond, func() bool { return len(done) == 0 })
	up := newHost(t, key, listen)
	startPeerManager(t, up, newAccess(t, "a", fed.Document), PeerManagerConfig{})
	if r := <-done; r.err != nil || r.joined.Role != "stranger" || len(r.joined.Peers) != 0 {
		t.Errorf("%+v, %v: an introduced stranger must get the document and no peers", r.joined, r.err)
	}
}

func TestJoin_StopsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := "/ip4/127.0.0.1/tcp/1/p2p/" + PeerID(fsmtest.Key("dead").Public()).String()
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()

		_, err := Join(ctx, hostsInMemory(t)(fsmtest.Key("replica")), JoinConfig{
			Addresses: []string{dead},
			Region:    "a",
			Logger:    discardLogger(),
		})
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "in round 1") {
			t.Errorf("Join through a dead peer returned %v, want the deadline after one round", err)
		}
	})
}

func TestJoin_RejectsWrongDocument(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(2, 1)
	r := newRegion(t, "a", fed, onTCP)
	replicaKey := fsmtest.Key("replica")
	replica := newHost(t, replicaKey)
	wrong := [32]byte{1}

	cases := map[string]struct {
		cfg  JoinConfig
		is   error
		says string
	}{
		"another document than pinned":     {JoinConfig{Region: "a", Pin: &wrong}, ErrPin, "pinned digest is 01"},
		"a region that the document lacks": {JoinConfig{Region: "z"}, ErrDocument, `no region "z"`},
	}

	for name, c := range cases {
		c.cfg.Known = KnownFrom(fed.Document, "a")
		c.cfg.Addresses, c.cfg.Logger = []string{joinAddress(r.hosts[0])}, discardLogger()
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		_, err := Join(ctx, replica, c.cfg)
		cancel()
		if err == nil || errors.Is(err, context.DeadlineExceeded) || c.is != nil && !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want an end at once that says %q", name, err, c.says)
		}
		if r.accesses[0].Role(replica.ID()) != Unauthorized {
			t.Errorf("%s: it was admitted", name)
		}
	}
}

func TestJoin_ThroughForeignRegion(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(2, 1)
	r := newRegion(t, "b", fed, onTCP)

	// A read replica invited by region a joins through region b. It gets the document, but no more than any stranger.
	joined, err := Join(t.Context(), newHost(t, fsmtest.Key("replica")), JoinConfig{
		Addresses: []string{joinAddress(r.hosts[0])}, Region: "a",
		Known: KnownFrom(fed.Document, "a"), Logger: discardLogger(),
	})
	if err != nil || joined.Role != "stranger" || len(joined.Peers) != 0 {
		t.Errorf("joining returned %+v, %v; want a stranger without peers", joined, err)
	}

	// A listed voter of region a that joins through region b gets b's voters.
	joined, err = Join(t.Context(), newHost(t, fed.Nodes["a"][0]), JoinConfig{
		Addresses: []string{joinAddress(r.hosts[0])},
		Region:    "a",
		Logger:    discardLogger(),
	})
	if err != nil || joined.Role != "foreign" || len(joined.Peers) != 1 || peer.ID(joined.Peers[0].ID) != r.hosts[0].ID() {
		t.Errorf("joining returned %+v, %v; want a foreign voter that knows b's voter", joined, err)
	}
}

func TestJoin_ValidatesAddresses(t *testing.T) {
	check.E2E(t)

	h := newHost(t, fsmtest.Key("replica"))
	for name, c := range map[string]struct {
		addresses []string
		says      string
	}{
		"none":        {nil, "/p2p/12D3KooW"},
		"malformed":   {[]string{joinAddress(h), "node.example.org:4001"}, "/p2p/12D3KooW"},
		"only itself": {[]string{joinAddress(h)}, "belong to this node"},
	} {
		if _, err := Join(t.Context(), h, JoinConfig{Addresses: c.addresses, Region: "a", Logger: discardLogger()}); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want %q", name, err, c.says)
		}
	}
}

func fakeTargets(n int) []peer.AddrInfo {
	targets := make([]peer.AddrInfo, n)
	for i := range targets {
		targets[i].ID = peer.ID(fmt.Sprint("peer-", i))
	}
	return targets
}

func TestJoin_BacksOffBetweenRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var attempts []time.Duration
		cfg := JoinConfig{Region: "a", Logger: discardLogger()}
		tryPeer := func(context.Context, peer.AddrInfo) (*Joined, error) {
			attempts = append(attempts, time.Since(start))
			if len(attempts) == 8 {
				return &Joined{Role: "voter"}, nil
			}
			return nil, errors.New("connection refused")
		}
		if _, err := joinWithRetries(t.Context(), cfg, fakeTargets(1), tryPeer); err != nil {
			t.Fatal(err)
		}

		want := 500 * time.Millisecond
		for i := 1; i < len(attempts); i++ {
			pause := attempts[i] - attempts[i-1]
			if pause < want*3/4 || pause > want*5/4 {
				t.Errorf("pause %d is %v, want %v give or take a quarter", i, pause, want)
			}
			want = min(2*want, 15*time.Second)
		}
	})
}

func TestJoin_StaggersAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		cfg := JoinConfig{Region: "a", Logger: discardLogger()}
		started := make(chan string, 10)
		ended := make(chan string, 10)
		tryPeer := func(ctx context.Context, target peer.AddrInfo) (*Joined, error) {
			started <- fmt.Sprint(string(target.ID), " ", time.Since(start))
			defer func() { ended <- string(target.ID) }()
			if target.ID == "peer-3" {
				return &Joined{From: target.ID}, nil
			}
			<-ctx.Done() // never answers
			return nil, ctx.Err()
		}

		joined, err := joinWithRetries(t.Context(), cfg, fakeTargets(6), tryPeer)
		if err != nil || joined.From != "peer-3" {
			t.Fatalf("joining returned %+v, %v; want the answer of peer-3", joined, err)
		}

		close(started)
		var got []string
		for s := range started {
			got = append(got, s)
		}

		if fmt.Sprint(got) != "[peer-0 0s peer-1 500ms peer-2 1s peer-3 1.5s]" {
			t.Errorf("started %v", got)
		}
		if len(ended) != 4 {
			t.Errorf("%d of 4 attempts ended before join returned", len(ended))
		}
	})
}

func TestJoin_GivesUpOnlyIfAllErrorsArePermanent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := JoinConfig{Region: "a", Logger: discardLogger()}
		final := fmt.Errorf("call: %w", ErrPin)
		var attempts atomic.Int32
		_, err := joinWithRetries(t.Context(), cfg, fakeTargets(2), func(context.Context, peer.AddrInfo) (*Joined, error) {
			attempts.Add(1)
			return nil, final
		})
		if err == nil || attempts.Load() != 2 {
			t.Errorf("%v after %d attempts, want an end after 2", err, attempts.Load())
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		attempts.Store(0)
		_, err = joinWithRetries(ctx, cfg, fakeTargets(2), func(_ context.Context, target peer.AddrInfo) (*Joined, error) {
			attempts.Add(1)
			if target.ID == "peer-0" {
				return nil, final
			}
			return nil, errors.New("connection refused") // the peer may start later, with another document
		})
		if !errors.Is(err, context.DeadlineExceeded) || attempts.Load() < 8 {
			t.Errorf("%v after %d attempts, want to go on for the minute", err, attempts.Load())
		}
	})
}
