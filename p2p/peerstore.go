package p2p

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	ma "github.com/multiformats/go-multiaddr"
)

// nodePeerstore drops what identify learns from peers that are not nodes. libp2p would keep up to 70 KB for each
// throwaway key, for 15 minutes.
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
