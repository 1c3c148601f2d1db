package p2p

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// identifyPeer connects a new peer, which serves a protocol, to a listening host. It returns once that host has
// processed the peer's identify message.
func identifyPeer(t *testing.T, isNode func(peer.ID) bool, served protocol.ID) (listener, dialer *assembledHost) {
	t.Helper()
	h := newHostWith(t, Config{Key: fsmtest.Key("listener"), Listen: []string{onTCP}, IsNode: isNode})
	identified := check.Must(h.EventBus().Subscribe(new(event.EvtPeerIdentificationCompleted)))
	defer identified.Close()

	other := newHost(t, fsmtest.Key("dialer"))
	other.SetStreamHandler(served, func(network.Stream) {})
	connect(t, other, h)
	<-identified.Out()
	return h.(*assembledHost), other.(*assembledHost)
}

func TestNodePeerstore_StoresOnlyWhatNodesAnnounce(t *testing.T) {
	check.E2E(t)

	long := protocol.ID(strings.Repeat("p", 500))
	for _, isNode := range []bool{true, false} {
		h, other := identifyPeer(t, func(peer.ID) bool { return isNode }, long)
		store := h.Peerstore()

		if addrs := store.Addrs(other.ID()); (len(addrs) > 0) != isNode {
			t.Errorf("node: %v; stored the addresses %v", isNode, addrs)
		}
		if _, err := store.Get(other.ID(), "AgentVersion"); (err == nil) != isNode {
			t.Errorf("node: %v; get the version: %v", isNode, err)
		}
		if protocols := check.Must(store.GetProtocols(other.ID())); !isNode && slices.Contains(protocols, long) {
			t.Error("stored an outsider's protocol")
		}
	}
}

// A node listens before it knows its peers, and before it serves gossip.
func TestNodePeerstore_AnnouncesGossipToPeerThatWasUnknown(t *testing.T) {
	check.E2E(t)

	var isKnown atomic.Bool
	starting, other := identifyPeer(t, func(peer.ID) bool { return isKnown.Load() }, ProtocolJoin)
	for _, conn := range starting.Network().Conns() {
		starting.IDService().IdentifyConn(conn) // it records the support for pushes after the event
	}

	isKnown.Store(true)
	starting.SetStreamHandler(ProtocolGossip, func(network.Stream) {})
	check.Eventually(t, patience, "the peer learns that this node gossips", func() bool {
		return len(check.Must(other.Peerstore().SupportsProtocols(starting.ID(), ProtocolGossip))) > 0
	})
}
