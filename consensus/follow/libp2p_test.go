package follow

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/metricstest"
)

const (
	overTCP  = "/ip4/127.0.0.1/tcp/0"
	overQUIC = "/ip4/127.0.0.1/udp/0/quic-v1"
	patience = check.Patience
)

func newHost(t testing.TB, key *pci.PrivateKey, listen string) host.Host {
	t.Helper()
	h, err := p2p.NewHost(p2p.Config{Key: key, Listen: []string{listen}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	return h
}

func knows(h, other host.Host) {
	h.Peerstore().AddAddrs(other.ID(), other.Addrs(), peerstore.PermanentAddrTTL)
}

// serveOn serves an origin on a host with the region's access rules.
func serveOn(t testing.TB, o *origin, h host.Host, change ...func(*ServerConfig)) *Server {
	t.Helper()
	access := p2p.NewAccess(p2p.AccessConfig{Region: o.region, Logger: quiet()})
	if err := access.SetDocument(o.fed.Document); err != nil {
		t.Fatal(err)
	}

	cfg := o.serverConfig()
	cfg.Host, cfg.Access = h, access
	for _, c := range change {
		c(&cfg)
	}

	srv := Serve(cfg)
	t.Cleanup(func() { _ = srv.Close() })
	return srv
}

// following is a running follower on a host.
type following struct {
	f       *Follower
	replica *fsm.Machine
	done    chan error
	cancel  context.CancelFunc
}

func followOn(t testing.TB, fed *fsmtest.Federation, h host.Host, peers ...peer.ID) *following {
	t.Helper()
	return followRegionOn(t, fed, h, "a", peers...)
}

func followRegionOn(t testing.TB, fed *fsmtest.Federation, h host.Host, region string, peers ...peer.ID) *following {
	t.Helper()
	r := &following{replica: replicaOf(t, fed, region), done: make(chan error, 1)}
	f, err := New(Config{
		Host:        h,
		Region:      region,
		Replica:     r.replica,
		Peers:       func() []peer.ID { return peers },
		Voters:      func() []peer.ID { return peers },
		OnAdvance:   func(int64, bool) {},
		OnExecuted:  func(*entry.Seal) {},
		OpenEntries: ParseEntries,
		Logger:      quiet(),
	})
	if err != nil {
		t.Fatal(err)
	}

	r.f = f
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	go func() { r.done <- f.Run(ctx) }()
	return r
}

func (r *following) reaches(t testing.TB, o *origin) {
	t.Helper()
	want, seals := o.m.Size(), int64(0)
	if v, err := o.m.View(); err == nil {
		seals = v.Seals()
		_ = v.Close()
	}
	check.Eventually(t, patience, fmt.Sprintf("the follower has %d entries and %d seals; it has %+v", want, seals, r.f.Status()), func() bool {
		s := r.f.Status()
		return s.Size == want && s.Seals == seals
	})
}

func (r *following) stop(t testing.TB) {
	t.Helper()
	r.cancel()
	select {
	case <-r.done:
	case <-time.After(patience):
		t.Fatal("Run did not end with its context")
	}
}

// noGoroutines fails if goroutines of this package remain, except those of tests.
func noGoroutines(t testing.TB) {
	t.Helper()
	buf := make([]byte, 4<<20)
	check.Eventually(t, patience, "no goroutine of this package is left", func() bool {
		stacks := string(buf[:runtime.Stack(buf, true)])
		for _, g := range strings.Split(stacks, "\n\n") {
			if strings.Contains(g, "/consensus/follow.(*Follower)") || strings.Contains(g, "/consensus/follow.(*Server)") ||
				strings.Contains(g, "/consensus/follow.(*Mirror)") || strings.Contains(g, "/consensus/follow.(*sender)") || strings.Contains(g, "/consensus/follow.awaitDisconnect") {
				return false
			}
		}
		return true
	})
}

// TestOverLibp2p catches up over real hosts while the first peer is down. It then follows new entries, and continues
// when the server restarts.
func TestOverLibp2p(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOrigin(t, fed, "a")
	for range 10 {
		o.grow(500).seal()
	}

	down := newHost(t, fed.Nodes["a"][0], overTCP)
	first := newHost(t, fed.Nodes["a"][1], overTCP)
	member := newHost(t, fed.Nodes["a"][2], overTCP)
	knows(member, down)
	knows(member, first)
	if err := down.Close(); err != nil {
		t.Fatal(err)
	}

	srv := serveOn(t, o, first)
	r := followOn(t, fed, member, down.ID(), first.ID())
	r.reaches(t, o)
	if o.m.Size() != 5001 || metricstest.Count(t, r.f.metrics.peersLeft.WithLabelValues(reasonNetwork)) == 0 {
		t.Fatalf("%d entries; the peer that is down was left %v times",
			o.m.Size(), metricstest.Count(t, r.f.metrics.peersLeft.WithLabelValues(reasonNetwork)))
	}

	for range 20 { // much more often than heartbeats
		o.grow(1)
		began := time.Now()
		r.reaches(t, o)
		if d := time.Since(began); check.TooSlow(d, 2*time.Second) {
			t.Fatalf("an entry came after %v", d)
		}
	}

	if err := errors.Join(srv.Close(), first.Close()); err != nil {
		t.Fatal(err)
	}

	o.grow(30).seal()
	check.Eventually(t, patience, "the follower misses its peer", func() bool { return !r.f.Status().Following })
	again := newHost(t, fed.Nodes["a"][1], overTCP)
	knows(member, again)
	srv = serveOn(t, o, again)
	r.reaches(t, o)
	if s := r.f.Status(); s.Peer != again.ID() || srv.streams.Stats().Open != 1 {
		t.Fatalf("status %+v, server %+v", s, srv.streams.Stats())
	}

	r.stop(t)
	sameAs(t, o, r.replica)
	check.Eventually(t, patience, "the server sees that its follower left", func() bool {
		return srv.streams.Stats().Open == 0
	})
	if err := srv.Close(); err != nil {
		t.Fatal(err)
	}
	noGoroutines(t)
}

func TestOverQUIC(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOrigin(t, fed, "a").grow(600).seal().grow(5)
	voter, member := newHost(t, fed.Nodes["a"][0], overQUIC), newHost(t, fed.Nodes["a"][1], overQUIC)
	knows(member, voter)
	srv := serveOn(t, o, voter)
	r := followOn(t, fed, member, voter.ID())
	r.reaches(t, o)
	o.grow(1).seal()
	r.reaches(t, o)
	if err := srv.Close(); err != nil { // while the stream is open
		t.Fatal(err)
	}

	check.Eventually(t, patience, "the follower misses its peer", func() bool { return !r.f.Status().Following })
	r.stop(t)
	sameAs(t, o, r.replica)
	noGoroutines(t)
}

func TestWhoMayNotFollowLearnsNothing(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOrigin(t, fed, "a").grow(10)
	voter := newHost(t, fed.Nodes["a"][0], overTCP)
	srv := serveOn(t, o, voter)
	for name, key := range map[string]*pci.PrivateKey{
		"stranger": fsmtest.Key("mallory"),
		"node of another region that does not vote": fsmtest.Key("b-9"),
	} {
		h := newHost(t, key, overTCP)
		knows(h, voter)
		before := srv.streams.Stats().Refused
		r := followOn(t, fed, h, voter.ID())
		check.Eventually(t, patience, name+" is refused", func() bool {
			return metricstest.Count(t, r.f.metrics.peersLeft.WithLabelValues(reasonRefused)) > 0
		})
		r.stop(t)
		if srv.streams.Stats().Refused == before || srv.streams.Stats().Served != 0 {
			t.Fatalf("%s: server %+v", name, srv.streams.Stats())
		}
		if s := r.f.Status(); r.replica.Size() != 0 || s.Following || !s.Denied || !strings.Contains(s.LastError, "denied access to the protocol") {
			t.Fatalf("%s: status = %+v, want refused access and no entries", name, s)
		}
	}
}

func TestLimitsOverLibp2p(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOrigin(t, fed, "a").grow(4000)
	voter, member := newHost(t, fed.Nodes["a"][0], overTCP), newHost(t, fed.Nodes["a"][1], overTCP)
	knows(member, voter)
	srv := serveOn(t, o, voter, func(c *ServerConfig) { c.writeTimeout = 2 * time.Second })
	open := func() network.Stream {
		s, err := member.NewStream(t.Context(), voter.ID(), p2p.ProtocolEntries)
		if err != nil {
			t.Fatal(err)
		}
		if err := writeRequest(s, &requestBody{Region: "a"}); err != nil {
			t.Fatal(err)
		}
		return s
	}

	unread := []network.Stream{open(), open(), open(), open()}
	check.Eventually(t, patience, "all are served", func() bool {
		return srv.streams.Stats().Open == streamsPerPeerMax || metricstest.Count(t, srv.metrics.ended.WithLabelValues("slow")) > 0
	})
	if _, err := readFrame(open()); !errors.Is(p2p.StreamError(t.Context(), err), p2p.ErrBusy) {
		t.Fatalf("a fifth stream: %v", err)
	}

	check.Eventually(t, patience, "the slow readers are cut off", func() bool {
		return metricstest.Count(t, srv.metrics.ended.WithLabelValues("slow")) == streamsPerPeerMax && srv.streams.Stats().Open == 0
	})
	for _, s := range unread {
		var err error
		for err == nil {
			_, err = readFrame(s)
		}
		var reset *network.StreamError
		if !errors.As(err, &reset) && !errors.Is(err, network.ErrReset) {
			t.Fatalf("a slow reader's stream ended with %v", err)
		}
	}

	if sent := entryBytes(o.entries()); sent < 1<<21 {
		t.Fatalf("the ledger has only %d bytes: buffers could hold it", sent)
	}
}
