package memnet

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/peer"
)

func TestHost_SimultaneousDialsShareOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, nil)
		sub, err := h[1].EventBus().Subscribe([]any{
			new(event.EvtPeerConnectednessChanged), new(event.EvtPeerIdentificationCompleted),
			new(event.EvtPeerProtocolsUpdated),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer sub.Close()

		var wg sync.WaitGroup
		for i := range h {
			wg.Go(func() {
				if err := h[i].Connect(t.Context(), peer.AddrInfo{ID: h[1-i].ID()}); err != nil {
					t.Error(err)
				}
			})
		}

		wg.Wait()
		if a, b := len(h[0].Network().Conns()), len(h[1].Network().ConnsToPeer(h[0].ID())); a != 1 || b != 1 {
			t.Errorf("%d and %d connections", a, b)
		}

		h[0].SetStreamHandler(echo, handleEcho)
		advanceClock(latency)
		if p, err := h[1].Peerstore().SupportsProtocols(h[0].ID(), echo); err != nil || len(p) != 1 {
			t.Errorf("the peer does not know of the protocol: %v, %v", p, err)
		}

		_ = h[0].Network().ClosePeer(h[1].ID())
		synctest.Wait()
		var order []string
		for len(sub.Out()) > 0 {
			switch e := (<-sub.Out()).(type) {
			case event.EvtPeerConnectednessChanged:
				order = append(order, e.Connectedness.String())
			case event.EvtPeerIdentificationCompleted:
				order = append(order, "identified")
			case event.EvtPeerProtocolsUpdated:
				order = append(order, "protocols")
			}
		}

		want := []string{"Connected", "identified", "protocols", "NotConnected"}
		if len(order) != len(want) {
			t.Fatalf("events %v, want %v", order, want)
		}

		for i := range want {
			if order[i] != want[i] {
				t.Errorf("events %v, want %v", order, want)
			}
		}
	})
}

func TestHost_FailsForMissingPeerOrProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, nil)
		id, err := peer.IDFromPrivateKey(testKey(t, 7))
		if err != nil {
			t.Fatal(err)
		}
		if err := h[0].Connect(t.Context(), peer.AddrInfo{ID: id}); !errors.Is(err, ErrNoPeer) {
			t.Errorf("dialing nobody gave %v", err)
		}
		if _, err := h[0].NewStream(t.Context(), h[1].ID(), echo); !errors.Is(err, ErrNoProtocol) {
			t.Errorf("a stream that nobody serves gave %v", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 3*latency)
		defer cancel()

		h[1].Close()
		if err := h[0].Connect(ctx, peer.AddrInfo{ID: h[1].ID()}); !errors.Is(err, ErrNoPeer) {
			t.Errorf("dialing a host that was closed gave %v", err)
		}
		if len(h[0].Network().Peers()) != 0 {
			t.Error("the connection to a closed host is still there")
		}
	})
}
