package p2p

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	ma "github.com/multiformats/go-multiaddr"
)

// nodePeerstore does not store what identify learns from peers that are not nodes. libp2p would keep it for 15 minutes
// after a throwaway key has left.
type nodePeerstore struct {
	peerstore.Peerstore
	peerstore.CertifiedAddrBook

	isNode func(peer.ID) bool
}

func (s nodePeerstore) AddAddrs(p peer.ID, addrs []ma.Multiaddr, ttl time.Duration) {
	isFromIdentify := ttl == peerstore.ConnectedAddrTTL || ttl == peerstore.RecentlyConnectedAddrTTL
	if !isFromIdentify || s.isNode(p) {
		s.Peerstore.AddAddrs(p, addrs, ttl)
	}
}

func (s nodePeerstore) SetProtocols(p peer.ID, ids ...protocol.ID) error {
	if s.isNode(p) {
		return s.Peerstore.SetProtocols(p, ids...)
	}

	// It may be a node that this node's ledger does not list yet. Gossip must find it later, and identify must tell it
	// when this node starts to gossip.
	needed := []protocol.ID{ProtocolGossip, identify.IDPush}
	kept := slices.DeleteFunc(needed, func(id protocol.ID) bool { return !slices.Contains(ids, id) })
	return s.Peerstore.SetProtocols(p, kept...)
}

func (s nodePeerstore) Put(p peer.ID, key string, value any) error {
	if !s.isNode(p) {
		return nil
	}
	return s.Peerstore.Put(p, key, value)
}

// recordlessBus removes the signed peer records from identify's events. GossipSub would keep those of all peers in an
// address book of its own, although it needs them only for its peer exchange, which is off.
type recordlessBus struct{ event.Bus }

func (b recordlessBus) Emitter(eventType any, opts ...event.EmitterOpt) (event.Emitter, error) {
	emitter, err := b.Bus.Emitter(eventType, opts...)
	return recordlessEmitter{emitter}, err
}

type recordlessEmitter struct{ event.Emitter }

func (e recordlessEmitter) Emit(emitted any) error {
	if identified, ok := emitted.(event.EvtPeerIdentificationCompleted); ok {
		identified.SignedPeerRecord = nil
		emitted = identified
	}
	return e.Emitter.Emit(emitted)
}
