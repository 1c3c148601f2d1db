package memnet

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"
)

// store is a host's peerstore. It only stores latencies, because the network knows addresses and protocols. libp2p's
// own peerstore needs a goroutine, and takes 20 KiB even if it is empty.
type store struct {
	peerstore.Peerstore // nil; see the package comment

	net       *Network
	key       crypto.PrivKey
	latencies peerstore.Metrics
}

// PrivKey returns the host's own key, the only one that it knows.
func (s *store) PrivKey(peer.ID) crypto.PrivKey { return s.key }

func (s *store) RecordLatency(p peer.ID, d time.Duration) { s.latencies.RecordLatency(p, d) }

func (s *store) LatencyEWMA(p peer.ID) time.Duration { return s.latencies.LatencyEWMA(p) }

func (s *store) AddAddr(peer.ID, ma.Multiaddr, time.Duration) {}

func (s *store) AddAddrs(peer.ID, []ma.Multiaddr, time.Duration) {}

func (s *store) ClearAddrs(peer.ID) {}

func (s *store) Addrs(p peer.ID) []ma.Multiaddr {
	if h := s.net.Host(p); h != nil {
		return h.Addrs()
	}
	return nil
}

func (s *store) SupportsProtocols(p peer.ID, wanted ...protocol.ID) ([]protocol.ID, error) {
	h := s.net.Host(p)
	return slices.DeleteFunc(slices.Clone(wanted), func(w protocol.ID) bool {
		return h == nil || h.Handler(w) == nil
	}), nil
}
