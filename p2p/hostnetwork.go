package p2p

import (
	"context"
	"errors"
	"slices"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	ma "github.com/multiformats/go-multiaddr"
)

// peerNetwork contains the functions of a host that a [PeerManager] uses. Tests in virtual time replace it.
type peerNetwork interface {
	self() peer.ID
	ownAddresses() []string // this node's
	connect(ctx context.Context, target peer.AddrInfo) error
	identify(ctx context.Context, addresses []ma.Multiaddr, found func(peer.AddrInfo))
	isConnected(p peer.ID) bool
	isInUse(p peer.ID, except ...protocol.ID) bool
	sortObservedFirst(p peer.ID, addresses []string) []string

	// addTempAddresses does nothing if libp2p knows some addresses. Opening a stream then dials them.
	addTempAddresses(p peer.ID, addrs func() []ma.Multiaddr)
	setProtected(p peer.ID, on bool)
	callJoin(ctx context.Context, p peer.ID, request *joinRequest) (*joinResponse, error)
	ping(ctx context.Context, p peer.ID) error
	disconnect(p peer.ID)
}

type hostNetwork struct{ host host.Host }

func (n hostNetwork) self() peer.ID          { return n.host.ID() }
func (n hostNetwork) ownAddresses() []string { return OwnAddresses(n.host) }

func (n hostNetwork) sortObservedFirst(p peer.ID, addresses []string) []string {
	return sortObservedFirst(n.host, p, addresses)
}

func (n hostNetwork) addTempAddresses(p peer.ID, addrs func() []ma.Multiaddr) {
	if len(n.host.Peerstore().Addrs(p)) == 0 {
		n.host.Peerstore().AddAddrs(p, addrs(), peerstore.TempAddrTTL)
	}
}

func (n hostNetwork) setProtected(p peer.ID, on bool) {
	if on {
		n.host.ConnManager().Protect(p, protectTag)
	} else {
		n.host.ConnManager().Unprotect(p, protectTag)
	}
}

func (n hostNetwork) connect(ctx context.Context, target peer.AddrInfo) error {
	clearDialBackoff(n.host, target.ID)
	if len(target.Addrs) == 0 && len(n.host.Peerstore().Addrs(target.ID)) == 0 {
		return errors.New("no known address; wait for it to connect to this node, or pass its address with --join")
	}
	return n.host.Connect(ctx, target)
}

func (n hostNetwork) identify(ctx context.Context, addresses []ma.Multiaddr, found func(peer.AddrInfo)) {
	Identify(ctx, n.host, addresses, found)
}

func (n hostNetwork) isConnected(p peer.ID) bool { return Connected(n.host, p) }

// isInUse reports whether the peer has opened a connection, or a stream of another protocol than these is open.
func (n hostNetwork) isInUse(p peer.ID, except ...protocol.ID) bool {
	for _, conn := range n.host.Network().ConnsToPeer(p) {
		if conn.Stat().Direction == network.DirInbound {
			return true
		}

		for _, stream := range conn.GetStreams() {
			if !slices.Contains(except, stream.Protocol()) {
				return true
			}
		}
	}
	return false
}

// Connected reports whether a host has a connection to a peer.
func Connected(h host.Host, p peer.ID) bool { return h.Network().Connectedness(p) == network.Connected }

func (n hostNetwork) callJoin(ctx context.Context, p peer.ID, request *joinRequest) (*joinResponse, error) {
	var response joinResponse
	if err := CallLimit(ctx, n.host, p, ProtocolJoin, JoinResponseBytesMax, request, &response); err != nil {
		return nil, err
	}
	return &response, nil
}

func (n hostNetwork) ping(ctx context.Context, p peer.ID) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := ping.Ping(ctx, n.host, p)
	first, ok := <-results
	if !ok {
		return ctx.Err()
	}

	cancel()
	for range results {
		continue // until its goroutine has ended
	}
	return first.Error
}

func (n hostNetwork) disconnect(p peer.ID) { _ = n.host.Network().ClosePeer(p) }
