package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func TestServer_LimitsConcurrentStreams(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	other := newHost(t, p.fed.Nodes["a"][2])
	connect(t, other, p.server)
	release := make(chan struct{})
	var inside atomic.Int32
	srv := p.serve(t, Limits{ConcurrentMax: 3, PerPeerMax: 2}, func(_ context.Context, _ peer.ID, in *echo) (*echo, error) {
		inside.Add(1)
		<-release
		return in, nil
	})

	done := make(chan error, 3)
	hold := func(h host.Host) {
		go func() {
			var out echo
			done <- Call(context.WithoutCancel(t.Context()), h, p.server.ID(), ProtocolSubmit, &echo{"hold"}, &out)
		}()
	}

	hold(p.client)
	hold(p.client)
	check.Eventually(t, patience, "two calls of one peer are inside", func() bool { return inside.Load() == 2 })
	if _, err := p.call(t, "third"); !errors.Is(err, ErrBusy) {
		t.Errorf("a third call of the peer: %v", err)
	}

	hold(other)
	check.Eventually(t, patience, "three calls are inside", func() bool { return inside.Load() == 3 })
	var out echo
	if err := Call(t.Context(), other, p.server.ID(), ProtocolSubmit, &echo{"fourth"}, &out); !errors.Is(err, ErrBusy) {
		t.Errorf("a fourth call of all: %v", err)
	}

	close(release)
	for range 3 {
		if err := <-done; err != nil {
			t.Errorf("a call within the limits: %v", err)
		}
	}

	check.Eventually(t, patience, "places are given back", func() bool { return srv.Stats().Open == 0 })
	if _, err := p.call(t, "after"); err != nil {
		t.Errorf("after the places were given back: %v", err)
	}
	if st := srv.Stats(); st.Busy != 2 {
		t.Errorf("busy %d, want 2", st.Busy)
	}
}

// TestServer_LimitsStreamsPerRegion: the nodes of one region use all streams that a region may have. A node of another region can
// still open one.
func TestServer_LimitsStreamsPerRegion(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "b-1", onTCP)
	second, other := newHost(t, p.fed.Nodes["b"][1]), newHost(t, p.fed.Nodes["a"][1])
	connect(t, second, p.server)
	connect(t, other, p.server)
	release := make(chan struct{})
	var inside atomic.Int32
	srv := Serve(p.server, p.access, ProtocolEntries, Limits{ConcurrentMax: 3, PerPeerMax: 2, PerRegionMax: 2}, func(_ context.Context, _ peer.ID, in *echo) (*echo, error) {
		inside.Add(1)
		<-release
		return in, nil
	})
	t.Cleanup(func() { _ = srv.Close() })
	done := make(chan error, 3)
	call := func(h host.Host) error {
		var out echo
		return Call(t.Context(), h, p.server.ID(), ProtocolEntries, &echo{"hold"}, &out)
	}
	for _, h := range []host.Host{p.client, second} {
		go func() { done <- call(h) }()
	}

	check.Eventually(t, patience, "two calls of one region are inside", func() bool { return inside.Load() == 2 })
	for _, h := range []host.Host{p.client, second} {
		if err := call(h); !errors.Is(err, ErrBusy) {
			t.Errorf("a third call of the region: %v", err)
		}
	}

	go func() { done <- call(other) }()
	check.Eventually(t, patience, "another region's node has a place", func() bool { return inside.Load() == 3 })
	close(release)
	for range 3 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}

	check.Eventually(t, patience, "places are given back", func() bool { return srv.Stats().Open == 0 })
	if err := call(p.client); err != nil {
		t.Errorf("after the places were given back: %v", err)
	}
}

// fakeStream is a stream that only counts as open.
type fakeStream struct {
	network.Stream
	_ byte // gives each value its own address
}

// TestServer_ChargesClaimedVoterToLeastBusyRegion: region c also lists the voter of region b, and then opens as many streams as
// it can.
func TestServer_ChargesClaimedVoterToLeastBusyRegion(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(3, 1)
	ofB, ofC := idOf(t, fed.Nodes["b"][0]), idOf(t, fed.Nodes["c"][0])
	access := newAccessWith(t, AccessConfig{Region: "a", Foreign: func() map[peer.ID]ForeignVoter {
		return map[peer.ID]ForeignVoter{
			ofB: {Regions: []string{"c"}},
		}
	}}, fed.Document)

	srv := ServeStream(newHost(t, fsmtest.Key("server")), access, ProtocolEntries, Limits{PerPeerMax: 4, PerRegionMax: 2}, nil)
	var releases []func()
	got := ""
	for _, p := range []peer.ID{ofC, ofC, ofC, ofB, ofB, ofB} {
		_, done, ok := srv.admitStream(p, &fakeStream{})
		if ok {
			got += "+"
			releases = append(releases, done)
		} else {
			got += "-"
		}
	}

	for _, done := range releases {
		done()
	}

	if err := srv.Close(); err != nil {
		t.Error(err)
	}
	if want := "++-++-"; got != want {
		t.Errorf("streams of c, then of b: %s, want %s", got, want)
	}
}

// TestServer_ReservesStreamsForForeignVoters: a third of all regions and the node's own region open as many streams as they
// can. Each voter of the other regions can still open its share.
func TestServer_ReservesStreamsForForeignVoters(t *testing.T) {
	const regions, byzantine = 100, 33
	fed, names := fsmtest.New(regions, federation.VotersMax), fsmtest.RegionNames(regions)
	access := newAccessWith(t, AccessConfig{Region: names[0], ReadReplica: func(peer.ID) (time.Time, error) {
		return time.Time{}, nil
	}}, fed.Document)

	for _, proto := range []protocol.ID{ProtocolEntries, ProtocolJoin, ProtocolPatterns, ProtocolGossip} {
		srv := newServer(nil, access, proto, Limits{ConcurrentMax: 64, PerPeerMax: 4})
		var releases []func()
		openAll := func(keys ...*pci.PrivateKey) (taken int) {
			for _, key := range slices.Repeat(keys, 4) {
				if _, done, ok := srv.admitStream(idOf(t, key), &fakeStream{}); ok {
					releases = append(releases, done)
					taken++
				}
			}
			return taken
		}

		for _, region := range names[1 : 1+byzantine] {
			openAll(fed.Nodes[region]...)
		}
		ofReplicas := 0
		for i := range 64 {
			ofReplicas += openAll(fsmtest.Key(fmt.Sprint("replica", i)))
		}
		if ofVoters := openAll(fed.Nodes[names[0]]...); ofReplicas != 8 || ofVoters != 8 {
			t.Errorf("%s: own read replicas got %d streams and own voters %d, want 8 each", proto, ofReplicas, ofVoters)
		}

		for _, region := range names[1+byzantine:] {
			for _, voter := range fed.Nodes[region] {
				if got := openAll(voter); got != ForeignStreamsReserved {
					t.Fatalf("%s: a voter of %s got %d streams, want %d", proto, region, got, ForeignStreamsReserved)
				}
			}
		}

		srv.rechecks.Stop()
		for _, done := range releases {
			done()
		}
		if srv.sharedStreams != 0 || len(srv.reservedStreams) != 0 {
			t.Errorf("%s: in the end, %d shared streams and those of %d voters count", proto, srv.sharedStreams, len(srv.reservedStreams))
		}
	}
}

func TestServer_LimitsRatePerPeer(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	srv := p.serve(t, Limits{PerPeerPerSecond: 0.001, PerPeerBurst: 3}, echoHandler)
	for i := range 3 {
		if _, err := p.call(t, "x"); err != nil {
			t.Fatalf("call %d of the burst: %v", i, err)
		}
	}

	if _, err := p.call(t, "x"); !errors.Is(err, ErrBusy) {
		t.Errorf("above the burst: %v", err)
	}
	if st := srv.Stats(); st.Busy != 1 {
		t.Errorf("stats %+v", st)
	}
}

func TestServer_UnauthorizedPeersShareRate(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "mallory-0", onTCP)
	srv := Serve(p.server, p.access, ProtocolJoin, Limits{UnauthorizedPerSecond: 0.001, UnauthorizedBurst: 2}, echoHandler)
	closeOnCleanup(t, srv)
	busy := 0
	for _, name := range []string{"mallory-1", "mallory-2", "mallory-3"} {
		h := newHost(t, fsmtest.Key(name))
		connect(t, h, p.server)
		var out echo
		if err := Call(t.Context(), h, p.server.ID(), ProtocolJoin, &echo{"x"}, &out); errors.Is(err, ErrBusy) {
			busy++
		} else if err != nil {
			t.Fatal(err)
		}
	}

	voter := newHost(t, p.fed.Nodes["a"][1])
	connect(t, voter, p.server)
	var out echo
	if err := Call(t.Context(), voter, p.server.ID(), ProtocolJoin, &echo{"x"}, &out); busy != 1 || err != nil {
		t.Errorf("%d strangers turned away, want 1; the voter: %v", busy, err)
	}
}

func TestServer_DisplacesSilentUnauthorizedStream(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "mallory-0", onTCP)
	limits := Limits{ConcurrentMax: 8, UnauthorizedPerSecond: 0.001, UnauthorizedBurst: 8, UnauthorizedRatePerKey: true}
	limits.Timeout = time.Hour
	srv := Serve(p.server, p.access, ProtocolRecover, limits, echoHandler)
	closeOnCleanup(t, srv)

	// One key uses up its rate, and has more streams than unauthorized peers may have together.
	flooder := newHost(t, fsmtest.Key("flooder"))
	connect(t, flooder, p.server)
	for range limits.UnauthorizedBurst + 1 {
		s := check.Must(flooder.NewStream(t.Context(), p.server.ID(), ProtocolRecover))
		_, _ = s.Write([]byte{0}) // the server may have reset it already
	}
	capacity := srv.sharedStreamLimit(Unauthorized)
	check.Eventually(t, patience, "the flooder to hold all places, and to exceed its rate", func() bool {
		stats := srv.Stats()
		return stats.Open == capacity && stats.Busy == 1
	})

	recovery := newHost(t, fsmtest.Key("recovery"))
	connect(t, recovery, p.server)
	if err := Call(t.Context(), recovery, p.server.ID(), ProtocolRecover, &echo{"x"}, &echo{}); err != nil {
		t.Errorf("a call during the flood = %v, want it to be served", err)
	}
	check.Eventually(t, patience, "one silent stream to be displaced", func() bool {
		return srv.Stats().Open == capacity-1
	})
}
