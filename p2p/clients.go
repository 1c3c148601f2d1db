package p2p

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	// Clients must leave some connections free, because a node can prove its identity only after it has connected.
	connsReservedForNodes  = 64 // in total
	connsReservedPerSubnet = 16 // for each subnet

	clientConnsMin    = 16               // guaranteed to clients, however many nodes are connected
	clientConnsMax    = 320              // for all clients together, even if nodes leave more free
	clientGracePeriod = time.Second      // for a new client to open its first stream, before it counts as idle
	clientTimeSlice   = 30 * time.Second // after this, even a client with open streams may be evicted
)

// ClientLimiter lets any number of clients share the connections that nodes leave free. If there are too many, in total
// or from one subnet, it evicts idle clients first, then those past their time slice, then the most recent. It never
// closes the connection of a node.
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
	subnet netip.Prefix // see [Subnet]; zero for loopback, which has no limit
}

// NewClientLimiter starts to watch the host's new connections. It tracks those of clients (agents and people, as
// opposed to nodes), and closes some whenever they would leave too little room for nodes.
func NewClientLimiter(h host.Host, a *Access) *ClientLimiter {
	l := &ClientLimiter{host: h, access: a, limits: defaultHostLimits()}
	l.notify = &network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		isClient := c.Stat().Direction == network.DirInbound && a.Role(c.RemotePeer()) == Client
		l.mu.Lock()
		defer l.mu.Unlock()
		if isClient {
			l.clients = append(l.clients, clientConn{c, subnetOf(c)})
		}
		// A node's new connection can also make it necessary to evict a client.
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

// ipOf returns the IP address in a multiaddr, or the zero address.
func ipOf(m ma.Multiaddr) netip.Addr {
	ip, _ := manet.ToIP(m) // nil after an error
	address, _ := netip.AddrFromSlice(ip)
	return address.Unmap()
}

// Subnet returns the subnet that counts as one address for limits: a single IPv4 address, or an IPv6 /56. It returns
// the zero prefix for loopback.
func Subnet(address netip.Addr) (subnet netip.Prefix) {
	if !address.IsLoopback() {
		subnet, _ = address.Prefix(min(address.BitLen(), netutil.IPv6SubnetBits)) // the length is valid for the address
	}
	return subnet
}

func subnetOf(c network.Conn) netip.Prefix { return Subnet(ipOf(c.RemoteMultiaddr())) }

// closeExcessConns closes connections of clients (agents and people, as opposed to nodes) until both the total and each
// subnet are within their limits. It runs after each new connection, and returns the delay until the next periodic run.
func (l *ClientLimiter) closeExcessConns() time.Duration {
	l.mu.Lock()
	l.clients = slices.DeleteFunc(l.clients, clientConn.IsClosed)
	clients := slices.Clone(l.clients)
	l.mu.Unlock()

	// When the host is nearly full, evict clients, but keep clientConnsMin. Those above clientConnsMax are
	// evicted in any case.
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

	exceedsShare := func(c clientConn) bool {
		return c.subnet.IsValid() && perSubnet[c.subnet] > clientConnsMax/netutil.AddressShare
	}

	for _, c := range evictionOrder(candidates, exceedsShare) {
		// The connections closed so far may have made enough room.
		if !isOverLimit(c) {
			continue
		}

		perSubnet[c.subnet]--

		// Check the role again. If the region lets unknown agents submit, a new read replica counts as a client until
		// the ledger lists it. From then on it keeps its connection, and is only dropped from the list.
		if l.access.Role(c.RemotePeer()) <= Client {
			excess--
			countRefusal(l.host, c.subnet)
			_ = c.CloseWithError(network.ConnRateLimited)
		}

		l.mu.Lock()
		l.clients = slices.DeleteFunc(l.clients, func(other clientConn) bool { return other == c })
		l.mu.Unlock()
	}

	return time.Hour
}

// evictionOrder returns client connections in the order in which to close them: idle ones, then those past their time
// slice, both oldest first, and then the rest, most recent first. Among those that are not idle, the connections of a
// subnet that exceeds its share come first. conns must be sorted oldest first.
func evictionOrder(conns []clientConn, exceedsShare func(clientConn) bool) []clientConn {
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

	var aboveShare, withinShare []clientConn
	for _, c := range slices.Concat(pastTimeSlice, others) {
		if exceedsShare(c) {
			aboveShare = append(aboveShare, c)
		} else {
			withinShare = append(withinShare, c)
		}
	}
	return slices.Concat(idle, aboveShare, withinShare)
}
