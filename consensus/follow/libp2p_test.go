package follow

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store/pebblestore"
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

func addAddresses(h, other host.Host) {
	h.Peerstore().AddAddrs(other.ID(), other.Addrs(), peerstore.PermanentAddrTTL)
}

// serveOn serves an origin on a host with the region's access rules.
func serveOn(t testing.TB, o *origin, h host.Host, change ...func(*ServerConfig)) *Server {
	t.Helper()
	access := p2p.NewAccess(p2p.AccessConfig{Region: o.region, Logger: discardLogger()})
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

// hostFollower is a running follower on a host.
type hostFollower struct {
	follower *Follower
	replica  *fsm.Machine
	done     chan error
	cancel   context.CancelFunc
}

func followOn(t testing.TB, fed *fsmtest.Federation, h host.Host, peers ...peer.ID) *hostFollower {
	t.Helper()
	return followRegionOn(t, fed, h, "a", peers...)
}

func followRegionOn(t testing.TB, fed *fsmtest.Federation, h host.Host, region string, peers ...peer.ID) *hostFollower {
	t.Helper()
	r := &hostFollower{replica: newEmptyReplica(t, fed, region), done: make(chan error, 1)}
	f, err := New(Config{
		Host:         h,
		Region:       region,
		Replica:      r.replica,
		Peers:        func() []peer.ID { return peers },
		Voters:       func() []peer.ID { return peers },
		OnAdvance:    func(int64, bool) {},
		OnExecuted:   func(*entry.UnsignedCheckpoint) {},
		ParseEntries: ParseEntries,
		Logger:       discardLogger(),
	})
	if err != nil {
		t.Fatal(err)
	}

	r.follower = f
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	go func() { r.done <- f.Run(ctx) }()
	return r
}

func (r *hostFollower) waitForOrigin(t testing.TB, o *origin) {
	t.Helper()
	want, checkpoints := o.machine.Size(), int64(0)
	if v, err := o.machine.View(); err == nil {
		checkpoints = v.CheckpointCount()
		_ = v.Close()
	}
	check.Eventually(t, patience, fmt.Sprintf("the follower has %d entries and %d seals; it has %+v", want, checkpoints, r.follower.Status()), func() bool {
		s := r.follower.Status()
		return s.Size == want && s.Checkpoints == checkpoints
	})
}

func (r *hostFollower) stop(t testing.TB) {
	t.Helper()
	r.cancel()
	select {
	case <-r.done:
	case <-time.After(patience):
		t.Fatal("Run did not end with its context")
	}
}

// wantNoGoroutines fails if goroutines of this package remain, except those of tests.
func wantNoGoroutines(t testing.TB) {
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

// TestFollower_OverLibp2p catches up over real hosts while the first peer is down. It then follows new entries, and
// continues when the server restarts.
func TestFollower_OverLibp2p(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOrigin(t, fed, "a")
	for range 10 {
		o.grow(500).seal()
	}

	down := newHost(t, fed.Nodes["a"][0], overTCP)
	first := newHost(t, fed.Nodes["a"][1], overTCP)
	follower := newHost(t, fed.Nodes["a"][2], overTCP)
	addAddresses(follower, down)
	addAddresses(follower, first)
	if err := down.Close(); err != nil {
		t.Fatal(err)
	}

	srv := serveOn(t, o, first)
	r := followOn(t, fed, follower, down.ID(), first.ID())
	r.waitForOrigin(t, o)
	if o.machine.Size() != 5001 || metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(reasonNetwork)) == 0 {
		t.Fatalf("%d entries; the peer that is down was left %v times",
			o.machine.Size(), metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(reasonNetwork)))
	}

	for range 20 { // much more often than heartbeats
		o.grow(1)
		began := time.Now()
		r.waitForOrigin(t, o)
		if d := time.Since(began); check.TooSlow(d, 2*time.Second) {
			t.Fatalf("an entry came after %v", d)
		}
	}

	if err := errors.Join(srv.Close(), first.Close()); err != nil {
		t.Fatal(err)
	}

	o.grow(30).seal()
	check.Eventually(t, patience, "the follower misses its peer", func() bool { return !r.follower.Status().Following })
	again := newHost(t, fed.Nodes["a"][1], overTCP)
	addAddresses(follower, again)
	srv = serveOn(t, o, again)
	r.waitForOrigin(t, o)
	if s := r.follower.Status(); s.Peer != again.ID() || srv.streams.Stats().Open != 1 {
		t.Fatalf("status %+v, server %+v", s, srv.streams.Stats())
	}

	r.stop(t)
	wantSameLedger(t, o, r.replica)
	check.Eventually(t, patience, "the server sees that its follower left", func() bool {
		return srv.streams.Stats().Open == 0
	})
	if err := srv.Close(); err != nil {
		t.Fatal(err)
	}
	wantNoGoroutines(t)
}

func TestFollower_OverQUIC(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOrigin(t, fed, "a").grow(600).seal().grow(5)
	voter, follower := newHost(t, fed.Nodes["a"][0], overQUIC), newHost(t, fed.Nodes["a"][1], overQUIC)
	addAddresses(follower, voter)
	srv := serveOn(t, o, voter)
	r := followOn(t, fed, follower, voter.ID())
	r.waitForOrigin(t, o)
	o.grow(1).seal()
	r.waitForOrigin(t, o)
	if err := srv.Close(); err != nil { // while the stream is open
		t.Fatal(err)
	}

	check.Eventually(t, patience, "the follower misses its peer", func() bool { return !r.follower.Status().Following })
	r.stop(t)
	wantSameLedger(t, o, r.replica)
	wantNoGoroutines(t)
}

func TestServer_DeniesUnauthorizedPeers(t *testing.T) {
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
		addAddresses(h, voter)
		before := srv.streams.Stats().Refused
		r := followOn(t, fed, h, voter.ID())
		check.Eventually(t, patience, name+" is refused", func() bool {
			return metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(reasonRefused)) > 0
		})
		r.stop(t)
		if srv.streams.Stats().Refused == before || srv.streams.Stats().Served != 0 {
			t.Fatalf("%s: server %+v", name, srv.streams.Stats())
		}
		if s := r.follower.Status(); r.replica.Size() != 0 || s.Following || !s.Denied || !strings.Contains(s.LastError, "denied access to the protocol") {
			t.Fatalf("%s: status = %+v, want refused access and no entries", name, s)
		}
	}
}

func TestServer_EnforcesLimitsOverLibp2p(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOrigin(t, fed, "a").grow(4000)
	voter, follower := newHost(t, fed.Nodes["a"][0], overTCP), newHost(t, fed.Nodes["a"][1], overTCP)
	addAddresses(follower, voter)
	srv := serveOn(t, o, voter, func(c *ServerConfig) { c.writeTimeout = 2 * time.Second })
	open := func() network.Stream {
		s, err := follower.NewStream(t.Context(), voter.ID(), p2p.ProtocolEntries)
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

// startMirrorsOnHost mirrors region a's ledger on a host and stores the mirror on disk.
func startMirrorsOnHost(
	t testing.TB, fed *fsmtest.Federation, h host.Host, dir string, onRefused func(*Refusal), peers ...peer.ID,
) *Mirrors {
	t.Helper()
	path := filepath.Join(dir, "a")
	cfg := mirrorsConfig(h)
	cfg.Regions = []string{"a"}
	cfg.Peers = func(string) []peer.ID { return peers }
	cfg.OnRefused = onRefused
	cfg.Open = func(region string) (MirrorReplica, error) {
		st, err := pebblestore.Open(path, pebblestore.Options{Series: fsm.Series(), Logger: discardLogger()})
		if err != nil {
			return nil, errors.Join(ErrMirrorUnusable, err)
		}
		return OpenMirror(st, fsm.Config{Region: region, Document: documentLookup(fed.Document)})
	}

	cfg.Discard = func(string) error { return os.RemoveAll(path) }
	return NewMirrors(cfg)
}

func (m *Mirror) waitForOrigin(t testing.TB, o *origin) {
	t.Helper()
	check.Eventually(t, patience, "the mirror has all of its origin", func() bool {
		return m.Status().Size == o.machine.Size()
	})
	check.Eventually(t, patience, "the mirror has the latest seal", func() bool {
		unsigned := m.Status().Checkpoint
		return unsigned != nil && unsigned.Size == o.machine.Size()
	})
	wantMirrored(t, o, m)
}

// TestMirrors_OverLibp2p lets a voter of region b mirror region a's ledger, with real access rules. The origin
// restarts. The mirror restarts from its disk, once with damaged files. A voter that only a's ledger lists gets access.
// At the end, the origin lies.
func TestMirrors_OverLibp2p(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOriginAt(t, fed, "a", time.Now().UnixMilli()).grow(700).seal()
	listed, mirroring := newHost(t, fed.Nodes["a"][0], overTCP), newHost(t, fed.Nodes["b"][0], overTCP)
	addAddresses(mirroring, listed)
	srv := serveOn(t, o, listed)
	var blamed atomic.Pointer[Refusal]
	onRefused := func(r *Refusal) { blamed.Store(r) }
	dir := t.TempDir()
	s := startMirrorsOnHost(t, fed, mirroring, dir, onRefused, listed.ID())
	s.Of("a").waitForOrigin(t, o)

	// The origin restarts.
	if err := errors.Join(srv.Close(), listed.Close()); err != nil {
		t.Fatal(err)
	}
	o.grow(10).seal()
	check.Eventually(t, patience, "the mirror misses its peer", func() bool { return !s.Of("a").Status().Following })
	listed = newHost(t, fed.Nodes["a"][0], overTCP)
	addAddresses(mirroring, listed)
	serveOn(t, o, listed)
	s.Of("a").waitForOrigin(t, o)

	// The origin's voters change. The new voter may follow b as soon as b's mirror of a lists it.
	b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(5).seal()
	serveOn(t, b, mirroring, func(c *ServerConfig) {
		access := p2p.NewAccess(p2p.AccessConfig{Region: "b", Foreign: s.Voters, Logger: discardLogger()})
		err := access.SetDocument(fed.Document)
		if err != nil {
			t.Fatal(err)
		}
		c.Access = access
	})
	added := fsmtest.Key("a-4")
	fresh := newHost(t, added, overTCP)
	addAddresses(fresh, mirroring)
	f := followRegionOn(t, fed, fresh, "b", mirroring.ID())
	check.Eventually(t, patience, "a node that no ledger names is refused", func() bool {
		return metricstest.Count(t, f.follower.metrics.peersLeft.WithLabelValues(reasonRefused)) > 0
	})
	if f.replica.Size() != 0 {
		t.Fatal("it learned something")
	}
	o.addVoter("a-4", added.Public())
	s.Of("a").waitForOrigin(t, o.seal())
	f.waitForOrigin(t, b)
	f.stop(t)

	// The mirror restarts twice. The second time, its disk is damaged.
	closeMirrors(t, s)
	s = startMirrorsOnHost(t, fed, mirroring, dir, onRefused, listed.ID())
	check.Eventually(t, patience, "the mirror is open again", func() bool { return s.Of("a").Status().Open })
	if st := s.Of("a").Status(); st.Size != o.machine.Size() || st.Checkpoint == nil || st.Rebuilt != 0 {
		t.Fatalf("from its disk it has %+v", st)
	}
	closeMirrors(t, s)
	corruptStore(t, filepath.Join(dir, "a"))
	s = startMirrorsOnHost(t, fed, mirroring, dir, onRefused, listed.ID())
	s.Of("a").waitForOrigin(t, o)
	if st := s.Of("a").Status(); st.Rebuilt != 1 {
		t.Fatalf("from a damaged disk: %+v", st)
	}

	// The origin's leader accepts an invalid signature.
	honest := o.machine.Size()
	o.grow(1).appendBadSignature().grow(1).seal()
	check.Eventually(t, patience, "the origin is blamed", func() bool { return s.Of("a").Status().Blame != nil })
	if r := blamed.Load(); r == nil || r.Code != RefusedSignature || r.Index != honest+1 || s.Of("a").Status().Size != honest+1 {
		t.Fatalf("blamed for %+v; %+v", r, s.Of("a").Status())
	}
	closeMirrors(t, s)
	wantNoGoroutines(t)
}

// corruptStore overwrites the middle of every table and log of a store.
func corruptStore(t *testing.T, dir string) {
	t.Helper()
	spoiled := 0
	for _, pattern := range []string{"*.sst", "*.log", "MANIFEST-*"} {
		names, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil {
			t.Fatal(err)
		}

		for _, name := range names {
			b, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}

			for i := len(b) / 4; i < len(b)*3/4; i++ {
				b[i] ^= 0x5a
				spoiled++
			}

			if err := os.WriteFile(name, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	if spoiled == 0 {
		t.Fatal("nothing was damaged")
	}
}
