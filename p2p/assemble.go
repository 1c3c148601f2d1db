package p2p

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"net"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	basichost "github.com/libp2p/go-libp2p/p2p/host/basic"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/libp2p/go-libp2p/p2p/host/peerstore/pstoremem"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/libp2p/go-libp2p/p2p/security/noise"
	libp2pquic "github.com/libp2p/go-libp2p/p2p/transport/quic"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
	"github.com/quic-go/quic-go"

	"github.com/bizra/bizra/internal/closers"
)

// assembledHost is a host built directly from libp2p's components, because libp2p.New would also link WebRTC,
// WebTransport and WebSocket into the binary.
type assembledHost struct {
	*basichost.BasicHost
	swarm      *swarm.Swarm
	resolver   *dnsResolver
	closeParts func() error
	dialer     atomic.Pointer[dialer] // nil while the host has no [PeerManager]
}

func (h *assembledHost) Close() error { return h.closeParts() }

// assembleHost starts a host that does not listen yet. On success, the host takes ownership of resources and
// options.ConnManager, and closes them when it is closed.
//
// It follows Config.NewNode in libp2p's package config. Compare the two after each upgrade of libp2p.
func assembleHost(
	key crypto.PrivKey, resources network.ResourceManager, options basichost.HostOpts,
) (_ host.Host, err error) {
	var parts closers.List
	defer func() {
		if err != nil {
			err = errors.Join(err, parts.Close())
		}
	}()

	self, err := peer.IDFromPrivateKey(key)
	if err != nil {
		return nil, err
	}

	peers, err := pstoremem.NewPeerstore()
	if err != nil {
		return nil, err
	}
	parts.Add(peers.Close)
	if err := errors.Join(peers.AddPrivKey(self, key), peers.AddPubKey(self, key.GetPublic())); err != nil {
		return nil, err
	}

	var store peerstore.Peerstore = peers
	if split, isSplit := resources.(*splitResources); isSplit {
		store = nodePeerstore{peers, peers, split.isNode}
	}

	sockets, err := newUDPSockets(key, resources)
	if err != nil {
		return nil, err
	}
	parts.Add(sockets.Close)

	options.EventBus = recordlessBus{eventbus.NewBus()}

	// Black hole detection is off, because all peers share its counters. By announcing dead addresses, one peer could
	// stop the dials to all others over UDP or IPv6.
	resolver := newDNSResolver(net.DefaultResolver)
	conns, err := swarm.NewSwarm(self, store, options.EventBus, swarm.WithResourceManager(resources),
		swarm.WithDialTimeout(dialTimeout), swarm.WithMultiaddrResolver(resolver),
		swarm.WithUDPBlackHoleSuccessCounter(nil), swarm.WithIPv6BlackHoleSuccessCounter(nil))
	if err != nil {
		return nil, err
	}
	parts.Add(conns.Close)
	if err := addTransports(conns, key, sockets); err != nil {
		return nil, err
	}

	// There is no ObservedAddrsManager. With one, any four peers could make this node announce their proxy.
	basic, err := basichost.NewHost(conns, &options)
	if err != nil {
		return nil, err
	}
	basic.Start()

	// The list is closed in reverse order. Connections are closed before the UDP sockets, so that peers are notified.
	// The basic host is last, because it closes the peerstore and the resource manager, which the other parts use.
	running := closers.List{basic.Close, sockets.Close, conns.Close}
	return &assembledHost{
		BasicHost:  basic,
		swarm:      conns,
		resolver:   resolver,
		closeParts: sync.OnceValue(running.Close),
	}, nil
}

// addTransports adds a node's two transports to a swarm: QUIC, and TCP with TLS or Noise.
func addTransports(conns *swarm.Swarm, key crypto.PrivKey, sockets *quicreuse.ConnManager) error {
	resources := conns.ResourceManager()
	muxers := []upgrader.StreamMuxer{{ID: yamux.ID, Muxer: yamux.DefaultTransport}}
	withTLS, err := newTLSTransport(key, muxers)
	if err != nil {
		return err
	}
	withNoise, err := noise.New(noise.ID, key, muxers)
	if err != nil {
		return err
	}

	// A peer that dials gives up after dialTimeout, so a longer handshake would only hold a connection slot.
	secure, err := upgrader.New([]sec.SecureTransport{withTLS, withNoise}, muxers, nil, resources, nil,
		upgrader.WithAcceptTimeout(dialTimeout))
	if err != nil {
		return err
	}

	// With SO_REUSEPORT, a second node on the same port would silently take half of the connections.
	overTCP, err := tcp.NewTCPTransport(secure, resources, nil,
		tcp.DisableReuseport(), tcp.WithDialerForAddr(newTCPDialer))
	if err != nil {
		return err
	}

	overQUIC, err := libp2pquic.NewTransport(key, sockets, nil, nil, resources,
		libp2pquic.WithTLSIdentityOption(nonExpiringCertificate()))
	if err != nil {
		return err
	}
	return errors.Join(conns.AddTransport(overTCP), conns.AddTransport(overQUIC))
}

// newUDPSockets returns the manager of QUIC's UDP sockets. It derives the stateless reset key and the token key from
// the node's key, so that a restarted node can reset its old connections.
func newUDPSockets(key crypto.PrivKey, resources network.ResourceManager) (*quicreuse.ConnManager, error) {
	raw, err := key.Raw()
	if err != nil {
		return nil, err
	}

	resetKey, err := hkdf.Key(sha256.New, raw, nil, "libp2p quic stateless reset key", len(quic.StatelessResetKey{}))
	if err != nil {
		return nil, err
	}
	tokenKey, err := hkdf.Key(sha256.New, raw, nil, "libp2p quic token generator key", len(quic.TokenGeneratorKey{}))
	if err != nil {
		return nil, err
	}

	// Charge an inbound connection to the resource manager before its handshake starts.
	reserve := func(ctx context.Context, client *quic.ClientInfo) (context.Context, error) {
		from, err := quicreuse.ToQuicMultiaddr(client.RemoteAddr, quic.Version1)
		if err != nil {
			return ctx, err
		}
		reserved, err := resources.OpenConnection(network.DirInbound, false, from)
		if err != nil {
			return ctx, err
		}
		context.AfterFunc(ctx, reserved.Done)
		return network.WithConnManagementScope(ctx, reserved), nil
	}

	// Limits by address mean nothing if the address can be forged, so every client must prove it first. That costs one
	// round trip.
	always := func(net.Addr) bool { return true }
	return quicreuse.NewConnManager(quic.StatelessResetKey(resetKey), quic.TokenGeneratorKey(tokenKey),
		quicreuse.ConnContext(reserve), quicreuse.VerifySourceAddress(always))
}

// limitServices gives identify and ping the stream limits of libp2p.SetDefaultServiceLimits. That function is in
// libp2p's root package, which would link unused transports into the binary.
func limitServices(limits *rcmgr.ScalingLimitConfig) {
	limitService(limits, identify.ServiceName,
		rcmgr.BaseLimit{StreamsInbound: 64, StreamsOutbound: 64, Streams: 128, Memory: 4 << 20},
		rcmgr.BaseLimit{StreamsInbound: 16, StreamsOutbound: 16, Streams: 32, Memory: 1 << 20},
		identify.ID, identify.IDPush)

	limitService(limits, ping.ServiceName,
		rcmgr.BaseLimit{StreamsInbound: 64, StreamsOutbound: 64, Streams: 64, Memory: 4 << 20},
		rcmgr.BaseLimit{StreamsInbound: 2, StreamsOutbound: 3, Streams: 4, Memory: 1 << 20},
		ping.ID)
}

// limitService sets the total and per-peer limits of a service and its protocols. The total grows by the same amount
// for each GiB of the host's memory limit.
func limitService(limits *rcmgr.ScalingLimitConfig, name string, total, perPeer rcmgr.BaseLimit, ids ...protocol.ID) {
	perGiB := rcmgr.BaseLimitIncrease{
		StreamsInbound:  total.StreamsInbound,
		StreamsOutbound: total.StreamsOutbound,
		Streams:         total.Streams,
		Memory:          total.Memory,
	}
	var fixed rcmgr.BaseLimitIncrease

	limits.AddServiceLimit(name, total, perGiB)
	limits.AddServicePeerLimit(name, perPeer, fixed)
	for _, id := range ids {
		limits.AddProtocolLimit(id, total, perGiB)
		limits.AddProtocolPeerLimit(id, perPeer, fixed)
	}
}
