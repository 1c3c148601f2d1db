package p2p

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	connsReservedForNodes  = 64               // that clients leave free: a node needs one before it can say who it is
	connsReservedPerSubnet = 16               // the same for each address
	clientConnsMin         = 16               // that clients get however many nodes are connected
	clientConnsMax         = 320              // for all clients together, even if nodes leave more free
	clientGracePeriod      = time.Second      // in which a new client can open its first stream
	clientTimeSlice        = 30 * time.Second // after which even a client with open streams must make room
)

// ClientLimiter lets any number of clients share the connections that nodes leave free. If there are too many, in total
// or from one address, it closes idle ones, then those that have had their turn, then the latest. It never closes the
// connection of a node.
type ClientLimiter struct {
	host   host.Host
	access *Access
	limits *hostLimits
	sweeps periodic.Task
	notify *network.NotifyBundle

	mu      sync.Mutex
	clients []clientConn // oldest first
}

type clientConn struct {
	network.Conn
	subnet netip.Prefix // the address as libp2p counts it; zero for loopback, which has no limit
}

// NewClientLimiter starts to watch the host's new connections.
func NewClientLimiter(h host.Host, a *Access) *ClientLimiter {
	l := &ClientLimiter{host: h, access: a, limits: defaultHostLimits()}
	l.notify = &network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		isClient := c.Stat().Direction == network.DirInbound && a.Role(c.RemotePeer()) == Client
		l.mu.Lock()
		defer l.mu.Unlock()
		if isClient {
			l.clients = append(l.clients, clientConn{c, subnetOf(c)})
		}
		if len(l.clients) > 0 {
			l.sweeps.RunWithin(0)
		}
	}}

	l.sweeps.Start(time.Hour, l.closeExcessConns)
	h.Network().Notify(l.notify)
	return l
}

// Close stops watching. Open connections stay open.
func (l *ClientLimiter) Close() error {
	l.host.Network().StopNotify(l.notify)
	l.sweeps.Stop()
	return nil
}

// remoteIP returns the remote IP address of a connection, or the zero address.
func remoteIP(c network.Conn) netip.Addr {
	ip, _ := manet.ToIP(c.RemoteMultiaddr()) // nil after an error
	address, _ := netip.AddrFromSlice(ip)
	return address.Unmap()
}

// Site returns the addresses that count as one for limits: an IPv4 address, or an IPv6 /56. It is zero for loopback.
func Site(address netip.Addr) (subnet netip.Prefix) {
	if !address.IsLoopback() {
		subnet, _ = address.Prefix(min(address.BitLen(), ipv6SubnetBits)) // the length fits the address
	}
	return subnet
}

func subnetOf(c network.Conn) netip.Prefix { return Site(remoteIP(c)) }

// closeExcessConns closes the connections that are too many. It runs after each new connection.
func (l *ClientLimiter) closeExcessConns() time.Duration {
	l.mu.Lock()
	l.clients = slices.DeleteFunc(l.clients, clientConn.IsClosed)
	clients := slices.Clone(l.clients)
	l.mu.Unlock()

	// Clients make room when the host is nearly full, but keep a minimum. They never get more than their maximum.
	excess := min(len(l.host.Network().Conns())-l.limits.clientEvictionThreshold(), len(clients)-clientConnsMin)
	excess = max(excess, len(clients)-clientConnsMax)

	perSubnet := make(map[netip.Prefix]int, len(clients))
	for _, c := range clients {
		perSubnet[c.subnet]++
	}

	isOverLimit := func(c clientConn) bool {
		subnetIsFull := c.subnet.IsValid() && perSubnet[c.subnet] > l.limits.connsPerAddress-connsReservedPerSubnet
		return excess > 0 || subnetIsFull
	}
	candidates := slices.DeleteFunc(clients, func(c clientConn) bool { return !isOverLimit(c) })

	for _, c := range evictionOrder(candidates) {
		// The connections closed so far may have made enough room.
		if !isOverLimit(c) {
			continue
		}

		perSubnet[c.subnet]--

		// With open registration, a read replica is a client until the ledger shows it. After that, it only leaves
		// the list.
		if l.access.Role(c.RemotePeer()) <= Client {
			excess--
			_ = c.CloseWithError(network.ConnRateLimited)
		}

		l.mu.Lock()
		l.clients = slices.DeleteFunc(l.clients, func(other clientConn) bool { return other == c })
		l.mu.Unlock()
	}

	return time.Hour
}

// evictionOrder takes connections with the oldest first, and returns them in the order in which they must make room.
func evictionOrder(conns []clientConn) []clientConn {
	var idle, pastTimeSlice, others []clientConn
	for _, c := range conns {
		switch age := time.Since(c.Stat().Opened); {
		case age >= clientGracePeriod && len(c.GetStreams()) == 0:
			idle = append(idle, c)
		case age >= clientTimeSlice:
			pastTimeSlice = append(pastTimeSlice, c)
		default:
			others = append(others, c)
		}
	}

	slices.Reverse(others)
	return slices.Concat(idle, pastTimeSlice, others)
}
