package p2p

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	unauthorizedConnsMax     = 64
	unauthorizedAdmitTimeout = 30 * time.Second
	unauthorizedSweepDelay   = 10 * time.Millisecond // after an unauthorized peer has connected; more may follow

	// unauthorizedPerSubnetMax is below the host's limit of 64, which leaves room for nodes and invitees in that
	// subnet.
	unauthorizedPerSubnetMax = 48
	// protectedPerSubnetMax is how many connections of introduced peers in one subnet are closed last.
	protectedPerSubnetMax = 32
)

// Rate limits for join requests from unauthorized peers. They apply separately to introduced peers and to the others.
// An invitee sends about three, so the burst admits most of the pods of a Kubernetes node at once.
const (
	joinSubnetPerSecond = 16
	joinSubnetBurst     = 512
	joinTotalPerSecond  = netutil.AddressShare * joinSubnetPerSecond
	joinTotalBurst      = netutil.AddressShare * joinSubnetBurst
)

// UnauthorizedLimiter limits the number of inbound connections from unauthorized peers, and closes each one after a
// timeout unless the peer has gained a role. It ignores connections that this node has dialed.
//
// Anybody can fill the limit, so a new connection displaces an old one instead of being refused. It then has time for
// its first request, with which an invitee introduces itself.
type UnauthorizedLimiter struct {
	host     host.Host
	access   *Access
	connsMax int
	timeout  time.Duration
	sweeps   periodic.Task
	notify   *network.NotifyBundle
}

// NewUnauthorizedLimiter starts to watch the host's connections, including open ones.
func NewUnauthorizedLimiter(h host.Host, a *Access) *UnauthorizedLimiter {
	return newUnauthorizedLimiter(h, a, unauthorizedConnsMax, unauthorizedAdmitTimeout)
}

// newUnauthorizedLimiter starts a limiter that allows connsMax inbound connections from unauthorized peers, each for
// timeout. It checks them at once, and soon after each new one.
func newUnauthorizedLimiter(h host.Host, a *Access, connsMax int, timeout time.Duration) *UnauthorizedLimiter {
	l := &UnauthorizedLimiter{host: h, access: a, connsMax: connsMax, timeout: timeout}
	l.notify = &network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		if l.isUnauthorized(c) {
			l.sweeps.RunWithin(unauthorizedSweepDelay)
		}
	}}
	h.Network().Notify(l.notify)
	l.sweeps.Start(0, l.closeExcessConns)
	return l
}

// Close stops watching. Open connections stay open.
func (l *UnauthorizedLimiter) Close() error {
	l.host.Network().StopNotify(l.notify)
	l.sweeps.Stop()
	return nil
}

// isUnauthorized reports whether c is an inbound connection from an unauthorized peer. Peers that an operator has
// approved for the disaster recovery of a region are exempt.
func (l *UnauthorizedLimiter) isUnauthorized(c network.Conn) bool {
	isInbound := c.Stat().Direction == network.DirInbound
	return isInbound && l.access.Role(c.RemotePeer()) == Unauthorized && !l.access.cfg.Recovery(c.RemotePeer())
}

// unauthorizedConns returns the open connections from unauthorized peers, oldest first.
func (l *UnauthorizedLimiter) unauthorizedConns() []network.Conn {
	conns := slices.DeleteFunc(l.host.Network().Conns(), func(c network.Conn) bool { return !l.isUnauthorized(c) })
	slices.SortFunc(conns, func(a, b network.Conn) int { return a.Stat().Opened.Compare(b.Stat().Opened) })
	return conns
}

// closeExcessConns closes the connections of unauthorized peers that have timed out or exceed the limits, and returns
// the delay until the next timeout. It checks all connections, because a peer can also lose its role after it has
// connected.
func (l *UnauthorizedLimiter) closeExcessConns() time.Duration {
	next := l.timeout
	var open []unauthorizedConn
	introducedPerSubnet := map[netip.Prefix]int{}
	for _, c := range l.unauthorizedConns() {
		remaining := l.timeout - time.Since(c.Stat().Opened)
		if remaining <= 0 {
			_ = c.CloseWithError(network.ConnGated)
			continue
		}
		next = min(next, remaining)

		// Introduced peers, such as invitees, have proved that they know the federation. Protect them from being
		// displaced by a flood.
		conn := unauthorizedConn{Conn: c, subnet: subnetOf(c)}
		if l.access.introducedPeers.Contains(c.RemotePeer()) {
			introducedPerSubnet[conn.subnet]++
			conn.isProtected = introducedPerSubnet[conn.subnet] <= protectedPerSubnetMax
		}
		open = append(open, conn)
	}

	for i := nextToClose(open, l.connsMax); i >= 0; i = nextToClose(open, l.connsMax) {
		countRefusal(l.host, open[i].subnet)
		_ = open[i].CloseWithError(network.ConnGated)
		open = slices.Delete(open, i, i+1)
	}
	return next
}

type unauthorizedConn struct {
	network.Conn
	subnet      netip.Prefix // zero for loopback, which has no limit of its own
	isProtected bool         // of an introduced peer, so it is closed last
}

// nextToClose returns the index of the connection to close next, or -1 if the total and all subnets are within their
// limits. open must be sorted oldest first.
//
// It picks the oldest unprotected connection of the fullest subnet, so that a flood displaces itself. If that subnet
// exceeds its share, it loses a connection even if all of them are protected.
func nextToClose(open []unauthorizedConn, connsMax int) int {
	perSubnet := map[netip.Prefix]int{}
	var fullest netip.Prefix
	most := 0 // connections of fullest, which is never loopback
	for _, c := range open {
		perSubnet[c.subnet]++
		if c.subnet.IsValid() && perSubnet[c.subnet] > most {
			fullest = c.subnet
			most = perSubnet[c.subnet]
		}
	}

	if len(open) <= connsMax && most <= unauthorizedPerSubnetMax {
		return -1
	}

	// Any former agent can introduce itself. If protection always counted, two addresses could hold all connections.
	exceedsShare := most > unauthorizedConnsMax/netutil.AddressShare

	chosen, mostRecent := -1, -1
	for i, c := range open {
		if exceedsShare && c.subnet != fullest {
			continue
		}

		mostRecent = i
		if !c.isProtected && (chosen < 0 || perSubnet[c.subnet] > perSubnet[open[chosen].subnet]) {
			chosen = i
		}
	}

	// All candidates are protected, so close the most recent. The older ones may be downloading a long history of the
	// region's voters, and must be able to finish.
	if chosen < 0 {
		return mostRecent
	}
	return chosen
}

// joinRateLimiter limits the join requests of unauthorized peers. They can create any number of identities, so it
// counts by subnet and in total. The zero value is ready for use.
type joinRateLimiter struct {
	mu                 sync.Mutex
	introduced, others subnetRateLimiter
}

// allow counts a request from a subnet, and reports whether it is within the limits. Introduced peers, which have
// proved that they know the federation, have separate limits, so that a flood from others does not delay an invitee.
func (r *joinRateLimiter) allow(subnet netip.Prefix, introduced bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if introduced {
		return r.introduced.allow(subnet)
	}
	return r.others.allow(subnet)
}

type subnetRateLimiter struct {
	total    *rate.Limiter
	bySubnet map[netip.Prefix]*rate.Limiter // only those whose bucket is not full, so total bounds their number
}

// allow reports whether both the subnet's limit and the total limit allow a request, and if so, charges it to both.
func (r *subnetRateLimiter) allow(subnet netip.Prefix) bool {
	if r.total == nil {
		r.total = rate.NewLimiter(joinTotalPerSecond, joinTotalBurst)
		r.bySubnet = map[netip.Prefix]*rate.Limiter{}
	}

	subnetLimiter := r.bySubnet[subnet]
	if subnetLimiter == nil {
		subnetLimiter = rate.NewLimiter(joinSubnetPerSecond, joinSubnetBurst)
	}

	// A request that one limit refuses must not count against the other.
	if subnetLimiter.Tokens() < 1 || !r.total.Allow() {
		return false
	}

	// A limiter with a full bucket is the same as a new one. Dropping those bounds the map.
	maps.DeleteFunc(r.bySubnet, func(_ netip.Prefix, l *rate.Limiter) bool { return l.Tokens() >= joinSubnetBurst })
	r.bySubnet[subnet] = subnetLimiter
	return subnetLimiter.Allow()
}

// subnetOfPeer returns the subnet from which a peer is connected, or the zero prefix if it is not connected.
func subnetOfPeer(h host.Host, id peer.ID) (subnet netip.Prefix) {
	if conns := h.Network().ConnsToPeer(id); len(conns) > 0 {
		subnet = subnetOf(conns[0])
	}
	return subnet
}
