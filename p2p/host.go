package p2p

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	basichost "github.com/libp2p/go-libp2p/p2p/host/basic"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
	"github.com/libp2p/go-libp2p/x/rate"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/internal/filelimit"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/pci"
)

const (
	protocolFamily = "bizra/1"       // shown by libp2p's identify protocol
	dialTimeout    = 5 * time.Second // for one address
	connGrace      = 30 * time.Second
	// connsPerAddressPerSec is enough for 14,000 workstations behind one NAT that each connect to one of three voters
	// every minute.
	connsPerAddressPerSec = 128
)

// hostLimits are the resource limits of a host. Only tests change the defaults.
type hostLimits struct {
	conns           int // above three quarters of this, libp2p closes the least important ones
	connsPerPeer    int
	connsPerAddress int // for one IPv4 address or IPv6 /56, except loopback
	streams         int
	streamsPerPeer  int
	files           int   // file descriptors of connections
	memory          int64 // bytes that libp2p may reserve for buffers and messages
}

// defaultHostLimits returns the resource limits of a node's libp2p host.
func defaultHostLimits() *hostLimits {
	// A voter has room for more than 1,000 read replicas, because it takes over those of voters that fail. Each has two
	// streams for gossip, and libp2p reserves 256 KiB for a stream over TCP.
	const conns = 2048
	return &hostLimits{
		conns:           conns,
		connsPerPeer:    32, // concurrent commands of one login share a key, but not a connection
		connsPerAddress: 64,
		streams:         8192,
		streamsPerPeer:  512,
		files:           filelimit.Share(conns, 4), // at most a quarter of the process's limit
		memory:          1 << 30,
	}
}

// clientEvictionThreshold returns the number of connections above which [ClientLimiter] evicts clients. It is a little
// below the limits on inbound connections and file descriptors, so that nodes can still connect.
func (l *hostLimits) clientEvictionThreshold() int {
	return min(l.conns*3/4, l.files) - connsReservedForNodes
}

// Config configures a host.
type Config struct {
	Key      *pci.PrivateKey // the node's identity
	Listen   []string        // multiaddrs with /tcp/PORT or /udp/PORT/quic-v1; if empty, the node can only dial out
	Announce []string        // replaces the interfaces' addresses, behind NAT or a load balancer
	Version  string          // of the program, for libp2p's identify protocol; "dev" if empty

	// IsNode reports whether a peer is a node. On a host that listens, all other peers share a separate budget of
	// streams and memory, with limits for each address. It must not block. If it is nil, no peer is a node.
	IsNode func(peer.ID) bool
	// Logger gets a warning while the port is under pressure; see [PressureOf]. The default is slog.Default().
	Logger *slog.Logger

	limits *hostLimits // set by tests
}

// NewHost starts a libp2p host with TCP, QUIC, TLS, Noise and limits on every resource. It has no relay, hole punching
// or DHT. It fails if it can't listen on all addresses. The caller must close the host after everything that uses it.
func NewHost(cfg Config) (host.Host, error) {
	if cfg.Key == nil {
		return nil, errors.New("host: Key is required")
	}

	cfg.limits = cmp.Or(cfg.limits, defaultHostLimits())
	listen, err := parseListenAll(cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("host: Listen: %w", err)
	}

	announce, err := parseListenAll(cfg.Announce)
	if err != nil {
		return nil, fmt.Errorf("host: Announce: %w", err)
	}
	if len(announce) > AddressesMax {
		return nil, fmt.Errorf("host: Announce has %d addresses (limit %d); list the most useful ones",
			len(announce), AddressesMax)
	}

	resources, err := newHostResources(cfg)
	if err != nil {
		return nil, err
	}

	connManager, err := connmgr.NewConnManager(cfg.limits.conns/2, cfg.limits.conns*3/4,
		connmgr.WithGracePeriod(connGrace))
	if err != nil {
		_ = resources.Close()
		return nil, fmt.Errorf("host: connection watermarks: %w", err)
	}

	options := basichost.HostOpts{
		ConnManager:     connManager,
		UserAgent:       "bizra/" + cmp.Or(cfg.Version, "dev"),
		ProtocolVersion: protocolFamily,
		// [PeerManager] measures latency and finds dead connections with ping. The resource manager limits its use by
		// others.
		EnablePing: true,
	}

	// libp2p may call AddrsFactory while the host is still being assembled, before its network is stored here.
	var started atomic.Value
	options.AddrsFactory = func(addrs []ma.Multiaddr) []ma.Multiaddr {
		if len(announce) > 0 {
			return slices.Clone(announce)
		}
		n, _ := started.Load().(network.Network)
		return announcedAddresses(addrs, n)
	}

	h, err := assembleHost(HostKey(cfg.Key), resources, options)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("host: %w", err), connManager.Close(), resources.Close())
	}

	started.Store(h.Network())
	return listenOrClose(h, listen)
}

// listenOrClose makes a new host listen on all addresses. If one of them fails, it closes the host.
func listenOrClose(h host.Host, listen []ma.Multiaddr) (host.Host, error) {
	// Network.Listen ignores addresses that fail if another one works, and flattens errors to strings. So use the swarm
	// to add each address separately.
	listener, ok := h.Network().(*swarm.Swarm)
	if !ok {
		return nil, errors.Join(fmt.Errorf("host: a network of type %T cannot listen", h.Network()), h.Close())
	}

	for _, a := range listen {
		if err := listener.AddListenAddr(a); err != nil {
			err = fmt.Errorf("host: listen on %s: %w; is another node running there? "+
				"Choose other addresses with --listen and --http", a, err)
			return nil, errors.Join(err, h.Close())
		}
	}
	return h, nil
}

// newHostResources returns the resource manager for a host. Only one that listens has a budget for outsiders, because
// any other host chooses its peers.
func newHostResources(cfg Config) (network.ResourceManager, error) {
	resources, err := newResourceManager(cfg.limits)
	if err != nil || len(cfg.Listen) == 0 {
		return resources, err
	}

	if cfg.IsNode == nil {
		cfg.IsNode = func(peer.ID) bool { return false }
	}
	split, err := newSplitResources(resources, cfg.IsNode, cmp.Or(cfg.Logger, slog.Default()))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("host: resource limits: %w", err), resources.Close())
	}
	return split, nil
}

// NewResources returns the resource manager of [NewHost], for a host on another network. The caller must close it.
func NewResources() (network.ResourceManager, error) { return newResourceManager(defaultHostLimits()) }

// newResourceManager returns a libp2p resource manager that enforces limits on connections, streams, file descriptors
// and memory. libp2p's defaults apply to everything else.
func newResourceManager(limits *hostLimits) (network.ResourceManager, error) {
	defaults := rcmgr.DefaultLimits
	limitServices(&defaults)
	limit := func(v int) rcmgr.LimitVal { return rcmgr.LimitVal(v) }
	total := rcmgr.ResourceLimits{
		Conns:           limit(limits.conns),
		ConnsInbound:    limit(limits.conns * 3 / 4),
		ConnsOutbound:   limit(limits.conns * 3 / 4),
		Streams:         limit(limits.streams),
		StreamsInbound:  limit(limits.streams),
		StreamsOutbound: limit(limits.streams),
		FD:              limit(limits.files),
		Memory:          rcmgr.LimitVal64(limits.memory),
	}

	// One peer may take at most an eighth of the memory.
	perPeer := rcmgr.ResourceLimits{
		Conns:           limit(limits.connsPerPeer),
		ConnsInbound:    limit(limits.connsPerPeer),
		ConnsOutbound:   limit(limits.connsPerPeer),
		Streams:         limit(limits.streamsPerPeer),
		StreamsInbound:  limit(limits.streamsPerPeer),
		StreamsOutbound: limit(limits.streamsPerPeer),
		FD:              limit(limits.connsPerPeer),
		Memory:          rcmgr.LimitVal64(limits.memory / 8),
	}

	perProtocolPeer := rcmgr.ResourceLimits{
		Streams: limit(limits.streamsPerPeer), StreamsInbound: limit(limits.streamsPerPeer / 2),
		StreamsOutbound: limit(limits.streamsPerPeer / 2), Memory: rcmgr.LimitVal64(limits.memory / 8),
	}

	// Every connected node keeps a gossip stream open in each direction, and read replicas and voters of other regions
	// have reserved streams for entries. By default, libp2p allows only a few hundred streams per protocol.
	longLived := rcmgr.ResourceLimits{
		Streams:         limit(2 * limits.conns),
		StreamsInbound:  limit(limits.conns),
		StreamsOutbound: limit(limits.conns),
	}

	// A connection is transient during its handshake, and a stream until its protocol is negotiated. By default, libp2p
	// allows fewer of them than one address may open, so an address that stalls could lock out all others.
	transient := total

	concrete := rcmgr.PartialLimitConfig{
		System:            total,
		AllowlistedSystem: total,
		Transient:         transient,
		PeerDefault:       perPeer,
		Protocol: map[protocol.ID]rcmgr.ResourceLimits{
			ProtocolGossip:  longLived,
			ProtocolEntries: longLived,
		},
		ProtocolPeerDefault: perProtocolPeer,
	}.Build(defaults.Scale(limits.memory, limits.files))

	perSubnet := []rcmgr.ConnLimitPerSubnet{{PrefixLength: 32, ConnCount: limits.connsPerAddress}}
	perSubnet6 := []rcmgr.ConnLimitPerSubnet{
		{PrefixLength: netutil.IPv6SubnetBits, ConnCount: limits.connsPerAddress},
		{PrefixLength: 48, ConnCount: 4 * limits.connsPerAddress},
	}

	// A whole region behind one address must be able to reconnect at once. By default, libp2p accepts
	// one connection in five seconds from an address.
	newConns := rate.Limit{RPS: connsPerAddressPerSec, Burst: limits.connsPerAddress}
	m, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(concrete),
		rcmgr.WithMetricsDisabled(),
		rcmgr.WithLimitPerSubnet(perSubnet, perSubnet6),
		rcmgr.WithConnRateLimiters(&rate.Limiter{
			// Loopback has no limit.
			NetworkPrefixLimits: []rate.PrefixLimit{
				{Prefix: netip.MustParsePrefix("127.0.0.0/8")},
				{Prefix: netip.MustParsePrefix("::1/128")},
			},
			SubnetRateLimiter: rate.SubnetLimiter{
				IPv4SubnetLimits: []rate.SubnetLimit{{PrefixLength: 32, Limit: newConns}},
				IPv6SubnetLimits: []rate.SubnetLimit{{PrefixLength: netutil.IPv6SubnetBits, Limit: newConns}},
				GracePeriod:      time.Minute,
			},
		}))
	if err != nil {
		return nil, fmt.Errorf("host: resource limits: %w", err)
	}
	return m, nil
}

// segmentBytesMax results in IP packets of at most 1280 bytes, which every IPv6 link supports.
//
// Many tunnels carry less than the usual 1500 bytes, and some drop larger packets silently. A connection then opens but
// hangs at the first large message.
const segmentBytesMax = 1220

// newTCPDialer returns a dialer that limits the TCP segment size in both directions, because some tunnels silently drop
// full-size packets. Loopback connections have no limit.
func newTCPDialer(to ma.Multiaddr) (tcp.ContextDialer, error) {
	if manet.IsIPLoopback(to) {
		return &net.Dialer{}, nil
	}
	return &net.Dialer{Control: limitSegmentSize}, nil
}

// limitSegmentSize is a [net.Dialer.Control] function that sets the maximum segment size (MSS) to segmentBytesMax. If
// the system rejects the option, the connection works without it.
func limitSegmentSize(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, segmentBytesMax)
	})
}
