package p2p

import (
	"context"
	"errors"
	"slices"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	ma "github.com/multiformats/go-multiaddr"
)

// peerNetwork is the part of a host that a [PeerManager] uses. Tests in virtual time replace it with a fake.
type peerNetwork interface {
	self() peer.ID
	ownAddresses() []string
	connect(ctx context.Context, target peer.AddrInfo) error
	identify(ctx context.Context, addresses []ma.Multiaddr, found func(peer.AddrInfo))
	isConnected(p peer.ID) bool
	isInUse(p peer.ID, except ...protocol.ID) bool
	sortObservedFirst(p peer.ID, addresses []string) []string
	setProtected(p peer.ID, on bool)
	callJoin(ctx context.Context, p peer.ID, request *joinRequest) (*joinResponse, error)
	ping(ctx context.Context, p peer.ID) error
	disconnect(p peer.ID)
}

// hostNetwork implements peerNetwork with a libp2p host.
type hostNetwork struct{ host host.Host }

func (n hostNetwork) self() peer.ID          { return n.host.ID() }
func (n hostNetwork) ownAddresses() []string { return OwnAddresses(n.host) }

func (n hostNetwork) sortObservedFirst(p peer.ID, addresses []string) []string {
	return sortObservedFirst(n.host, p, addresses)
}

// setProtected sets whether libp2p's connection manager must keep the peer's connections when it trims others.
func (n hostNetwork) setProtected(p peer.ID, on bool) {
	if on {
		n.host.ConnManager().Protect(p, protectTag)
	} else {
		n.host.ConnManager().Unprotect(p, protectTag)
	}
}

// connect dials a peer now, regardless of libp2p's dial backoff.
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

// isInUse reports whether a connection to a peer is still needed: the peer has dialed this node, or a stream is open
// whose protocol is not in except.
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

// withoutDial makes a new stream fail if its connection has just been closed. libp2p would dial instead, and so bypass
// the peer manager's backoff and its choice of peers.
func withoutDial(ctx context.Context) context.Context {
	return network.WithNoDial(ctx, "the peer manager decides when to dial")
}

// callJoin sends one request of the join protocol to a connected peer, and returns the response.
func (n hostNetwork) callJoin(ctx context.Context, p peer.ID, request *joinRequest) (*joinResponse, error) {
	var response joinResponse
	err := CallLimit(withoutDial(ctx), n.host, p, ProtocolJoin, JoinResponseBytesMax, request, &response)
	if err != nil {
		return nil, err
	}
	return &response, nil
}

// ping waits for one ping round trip to a connected peer.
func (n hostNetwork) ping(ctx context.Context, p peer.ID) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := ping.Ping(withoutDial(ctx), n.host, p)
	first, ok := <-results
	if !ok {
		return ctx.Err()
	}

	// libp2p keeps pinging until it is canceled. Drain the channel to wait for its goroutine to exit.
	cancel()
	for range results {
		continue
	}
	return first.Error
}

func (n hostNetwork) disconnect(p peer.ID) { _ = n.host.Network().ClosePeer(p) }
