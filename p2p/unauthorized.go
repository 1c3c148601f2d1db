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

	"github.com/bizra/bizra/internal/periodic"
)

const (
	unauthorizedConnsMax     = 64
	unauthorizedAdmitTimeout = 30 * time.Second
	unauthorizedSweepDelay   = 10 * time.Millisecond // after an unauthorized peer has connected; more may follow

	// Strangers at one address leave room for the nodes and invitees there, under libp2p's limit of 64.
	unauthorizedPerSubnetMax = 48
	// protectedPerSubnetMax is how many connections of introduced peers at one address are closed last.
	protectedPerSubnetMax = 32
)

// Rates of join requests from unauthorized peers. Introduced peers and the others each have their own.
const (
	joinSubnetPerSecond = 16
	joinSubnetBurst     = 64
	joinTotalPerSecond  = 2 * joinSubnetPerSecond
	joinTotalBurst      = 2 * joinSubnetBurst
)

// UnauthorizedLimiter limits inbound connections from unauthorized peers: how many there are, and how long each may
// last unless the unauthorized peer is admitted. It ignores connections that this node dialed.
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

// closeExcessConns closes connections that are too old or too many, and returns the time until the next one may be too
// old. A peer can also become an unauthorized peer after it connected, for example because its access has ended.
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

		conn := unauthorizedConn{Conn: c, subnet: subnetOf(c)}
		if l.access.introduced.Contains(c.RemotePeer()) {
			introducedPerSubnet[conn.subnet]++
			conn.isProtected = introducedPerSubnet[conn.subnet] <= protectedPerSubnetMax
		}
		open = append(open, conn)
	}

	for i := nextToClose(open, l.connsMax); i >= 0; i = nextToClose(open, l.connsMax) {
		_ = open[i].CloseWithError(network.ConnGated)
		open = slices.Delete(open, i, i+1)
	}
	return next
}

type unauthorizedConn struct {
	network.Conn
	subnet      netip.Prefix // zero for loopback, which has no limit of its own
	isProtected bool
}

// nextToClose returns the index of the connection that must make room, or -1 if there are not too many. That is the
// oldest one of the address with the most connections, so a flood displaces itself. open has the oldest first.
func nextToClose(open []unauthorizedConn, connsMax int) int {
	perSubnet := map[netip.Prefix]int{}
	for _, c := range open {
		perSubnet[c.subnet]++
	}

	isFull := len(open) > connsMax
	chosen := -1
	for i, c := range open {
		subnetIsFull := c.subnet.IsValid() && perSubnet[c.subnet] > unauthorizedPerSubnetMax
		if c.isProtected || (!isFull && !subnetIsFull) {
			continue
		}
		if chosen < 0 || perSubnet[c.subnet] > perSubnet[open[chosen].subnet] {
			chosen = i
		}
	}

	// All are introduced. The older ones may be reading a long history, and must be able to finish.
	if chosen < 0 && isFull {
		return len(open) - 1
	}
	return chosen
}

// joinRateLimiter limits the join requests of unauthorized peers. They can create any number of identities, so it
// counts by address and in total. The zero value is ready for use.
type joinRateLimiter struct {
	mu                 sync.Mutex
	introduced, others subnetRateLimiter
}

// allow counts a request from an address, and reports whether it is within the limits.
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
	bySubnet map[netip.Prefix]*rate.Limiter // only those that are not full, so total limits their number
}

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

	maps.DeleteFunc(r.bySubnet, func(_ netip.Prefix, l *rate.Limiter) bool { return l.Tokens() >= joinSubnetBurst })
	r.bySubnet[subnet] = subnetLimiter
	return subnetLimiter.Allow()
}

// subnetOfPeer returns the site of a connection to a peer, or zero if there is none.
func subnetOfPeer(h host.Host, id peer.ID) (subnet netip.Prefix) {
	if conns := h.Network().ConnsToPeer(id); len(conns) > 0 {
		subnet = subnetOf(conns[0])
	}
	return subnet
}
