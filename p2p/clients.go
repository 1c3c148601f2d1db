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
	connsSpare        = 64               // that clients leave free: a node needs one before it can say who it is
	connsSpareAddress = 16               // the same for each address
	clientConnsMin    = 16               // that clients get however many nodes are connected
	clientConnsMax    = 320              // for all clients together, even if nodes leave more free
	clientGrace       = time.Second      // in which a new client can open its first stream
	clientTurn        = 30 * time.Second // after which even a client with open streams must make room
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
	site netip.Prefix // the address as libp2p counts it; zero for loopback, which has no limit
}

// NewClientLimiter starts to watch the host's new connections.
func NewClientLimiter(h host.Host, a *Access) *ClientLimiter {
	l := &ClientLimiter{host: h, access: a, limits: defaultHostLimits()}
	l.notify = &network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		isClient := c.Stat().Direction == network.DirInbound && a.Role(c.RemotePeer()) == Client
		l.mu.Lock()
		defer l.mu.Unlock()
		if isClient {
			l.clients = append(l.clients, clientConn{c, siteOf(c)})
		}
		if len(l.clients) > 0 {
			l.sweeps.RunWithin(0)
		}
	}}

	l.sweeps.Start(time.Hour, l.sweep)
	h.Network().Notify(l.notify)
	return l
}

// Close stops watching. Open connections stay open.
func (l *ClientLimiter) Close() error {
	l.host.Network().StopNotify(l.notify)
	l.sweeps.Stop()
	return nil
}

// addressOf returns the remote IP address of a connection, or the zero address.
func addressOf(c network.Conn) netip.Addr {
	ip, _ := manet.ToIP(c.RemoteMultiaddr()) // nil after an error
	address, _ := netip.AddrFromSlice(ip)
	return address.Unmap()
}

// Site returns the addresses that count as one for limits: an IPv4 address, or an IPv6 /56. It is zero for loopback.
func Site(address netip.Addr) (site netip.Prefix) {
	if !address.IsLoopback() {
		site, _ = address.Prefix(min(address.BitLen(), ipv6SiteBits)) // the length fits the address
	}
	return site
}

func siteOf(c network.Conn) netip.Prefix { return Site(addressOf(c)) }

// sweep closes the connections that are too many. It runs after each new connection.
func (l *ClientLimiter) sweep() time.Duration {
	l.mu.Lock()
	l.clients = slices.DeleteFunc(l.clients, clientConn.IsClosed)
	clients := slices.Clone(l.clients)
	l.mu.Unlock()

	// Clients make room when the host is nearly full, but keep a minimum. They never get more than their maximum.
	excess := min(len(l.host.Network().Conns())-l.limits.withClients(), len(clients)-clientConnsMin)
	excess = max(excess, len(clients)-clientConnsMax)

	perSite := make(map[netip.Prefix]int, len(clients))
	for _, c := range clients {
		perSite[c.site]++
	}

	tooMany := func(c clientConn) bool {
		siteIsFull := c.site.IsValid() && perSite[c.site] > l.limits.connsPerAddress-connsSpareAddress
		return excess > 0 || siteIsFull
	}
	candidates := slices.DeleteFunc(clients, func(c clientConn) bool { return !tooMany(c) })

	for _, c := range closingOrder(candidates) {
		// The connections closed so far may have made enough room.
		if !tooMany(c) {
			continue
		}

		perSite[c.site]--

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

// closingOrder takes connections with the oldest first, and returns them in the order in which they must make room.
func closingOrder(conns []clientConn) []clientConn {
	var idle, served, others []clientConn
	for _, c := range conns {
		switch age := time.Since(c.Stat().Opened); {
		case age >= clientGrace && len(c.GetStreams()) == 0:
			idle = append(idle, c)
		case age >= clientTurn:
			served = append(served, c)
		default:
			others = append(others, c)
		}
	}

	slices.Reverse(others)
	return slices.Concat(idle, served, others)
}
