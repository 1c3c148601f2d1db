package p2p

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestLimitsOfStreams(t *testing.T) {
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

// TestLimitsOfRegions: the nodes of one region use all streams that a region may have. A node of another region can
// still open one.
func TestLimitsOfRegions(t *testing.T) {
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

// held is a stream that only counts as open.
type held struct {
	network.Stream
	_ byte // gives each value its own address
}

// TestNamingAnothersVotersTakesNoPlaces: region c also lists the voter of region b, and then opens as many streams as
// it can.
func TestNamingAnothersVotersTakesNoPlaces(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(3, 1)
	ofB, ofC := idOf(t, fed.Nodes["b"][0]), idOf(t, fed.Nodes["c"][0])
	access := newAccessWith(t, AccessConfig{Region: "a", Foreign: func() map[peer.ID]ForeignVoter {
		return map[peer.ID]ForeignVoter{
			ofB: {Regions: []string{"c"}},
		}
	}}, fed.Document)

	srv := ServeStream(newHost(t, fsmtest.Key("server")), access, ProtocolEntries, Limits{PerPeerMax: 4, PerRegionMax: 2}, nil)
	var leave []func()
	got := ""
	for _, p := range []peer.ID{ofC, ofC, ofC, ofB, ofB, ofB} {
		_, done, ok := srv.admit(p, &held{})
		if ok {
			got += "+"
			leave = append(leave, done)
		} else {
			got += "-"
		}
	}

	for _, done := range leave {
		done()
	}

	if err := srv.Close(); err != nil {
		t.Error(err)
	}
	if want := "++-++-"; got != want {
		t.Errorf("streams of c, then of b: %s, want %s", got, want)
	}
}

// TestManyRegionsLeaveRoom: a third of all regions open as many streams as they can. Each of the other regions can
// still open one.
func TestManyRegionsLeaveRoom(t *testing.T) {
	check.E2E(t)

	const regions, lying = 100, 33
	fed, names := fsmtest.New(regions, 5), fsmtest.RegionNames(regions)
	access := NewAccess(AccessConfig{Region: names[0]})
	if err := access.SetDocument(fed.Document); err != nil {
		t.Fatal(err)
	}

	srv := ServeStream(newHost(t, fsmtest.Key("server")), access, ProtocolEntries, Limits{PerPeerMax: 4, RoomForAll: true}, nil)
	var leave []func()
	takes := func(region string, voter int) bool {
		_, done, ok := srv.admit(idOf(t, fed.Nodes[region][voter]), &held{})
		if ok {
			leave = append(leave, done)
		}
		return ok
	}

	others := names[1:]
	for range 4 {
		for voter := range 5 {
			for _, region := range others[:lying] {
				takes(region, voter)
			}
		}
	}

	taken := len(leave)
	for _, region := range others[lying:] {
		if !takes(region, 0) {
			t.Fatalf("region %s finds no place: %d regions took %d", region, lying, taken)
		}
	}

	if taken <= lying {
		t.Errorf("%d regions took only %d places", lying, taken)
	}

	for _, done := range leave {
		done()
	}

	if err := srv.Close(); err != nil {
		t.Error(err)
	}
}

func TestLimitsOfRate(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	srv := p.serve(t, Limits{PerPeerPerSecond: 0.001, PerPeerBurst: 3}, sameAgain)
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

func TestStrangersShareOneRate(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "mallory-0", onTCP)
	srv := Serve(p.server, p.access, ProtocolJoin, Limits{StrangerPerSec: 0.001, StrangerBurst: 2}, sameAgain)
	closing(t, srv)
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
