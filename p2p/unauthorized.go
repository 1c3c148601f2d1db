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
	strangerConnsMax     = 64
	strangerAdmitTimeout = 30 * time.Second
	strangerSweepDelay   = 10 * time.Millisecond // after an unauthorized peer has connected; more may follow

	// Strangers at one address leave room for the nodes and invitees there, under libp2p's limit of 64.
	strangerConnsPerSiteMax = 48
	// sparedPerSiteMax is how many connections of introduced peers at one address are closed last.
	sparedPerSiteMax = 32
)

// Rates of join requests from unauthorized peers. Introduced peers and the others each have their own.
const (
	strangerSitePerSecond  = 16
	strangerSiteBurst      = 64
	strangerTotalPerSecond = 2 * strangerSitePerSecond
	strangerTotalBurst     = 2 * strangerSiteBurst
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
	return newStrangerLimiter(h, a, strangerConnsMax, strangerAdmitTimeout)
}

func newStrangerLimiter(h host.Host, a *Access, connsMax int, timeout time.Duration) *UnauthorizedLimiter {
	l := &UnauthorizedLimiter{host: h, access: a, connsMax: connsMax, timeout: timeout}
	l.notify = &network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		if l.isStranger(c) {
			l.sweeps.RunWithin(strangerSweepDelay)
		}
	}}
	h.Network().Notify(l.notify)
	l.sweeps.Start(0, l.sweep)
	return l
}

// Close stops watching. Open connections stay open.
func (l *UnauthorizedLimiter) Close() error {
	l.host.Network().StopNotify(l.notify)
	l.sweeps.Stop()
	return nil
}

func (l *UnauthorizedLimiter) isStranger(c network.Conn) bool {
	isInbound := c.Stat().Direction == network.DirInbound
	return isInbound && l.access.Role(c.RemotePeer()) == Unauthorized && !l.access.cfg.Recovery(c.RemotePeer())
}

// strangers returns the open connections from unauthorized peers, oldest first.
func (l *UnauthorizedLimiter) strangers() []network.Conn {
	conns := slices.DeleteFunc(l.host.Network().Conns(), func(c network.Conn) bool { return !l.isStranger(c) })
	slices.SortFunc(conns, func(a, b network.Conn) int { return a.Stat().Opened.Compare(b.Stat().Opened) })
	return conns
}

// sweep closes connections that are too old or too many, and returns the time until the next one may be too old. A peer
// can also become an unauthorized peer after it connected, for example because its access has ended.
func (l *UnauthorizedLimiter) sweep() time.Duration {
	next := l.timeout
	var open []strangerConn
	introducedAt := map[netip.Prefix]int{}
	for _, c := range l.strangers() {
		left := l.timeout - time.Since(c.Stat().Opened)
		if left <= 0 {
			_ = c.CloseWithError(network.ConnGated)
			continue
		}
		next = min(next, left)

		conn := strangerConn{Conn: c, site: siteOf(c)}
		if l.access.introduced.Contains(c.RemotePeer()) {
			introducedAt[conn.site]++
			conn.spared = introducedAt[conn.site] <= sparedPerSiteMax
		}
		open = append(open, conn)
	}

	for i := nextToClose(open, l.connsMax); i >= 0; i = nextToClose(open, l.connsMax) {
		_ = open[i].CloseWithError(network.ConnGated)
		open = slices.Delete(open, i, i+1)
	}
	return next
}

type strangerConn struct {
	network.Conn
	site   netip.Prefix // zero for loopback, which has no limit of its own
	spared bool
}

// nextToClose returns the index of the connection that must make room, or -1 if there are not too many. That is the
// oldest one of the address with the most connections, so a flood displaces itself. open has the oldest first.
func nextToClose(open []strangerConn, connsMax int) int {
	perSite := map[netip.Prefix]int{}
	for _, c := range open {
		perSite[c.site]++
	}

	isFull := len(open) > connsMax
	chosen := -1
	for i, c := range open {
		siteIsFull := c.site.IsValid() && perSite[c.site] > strangerConnsPerSiteMax
		if c.spared || (!isFull && !siteIsFull) {
			continue
		}
		if chosen < 0 || perSite[c.site] > perSite[open[chosen].site] {
			chosen = i
		}
	}

	// All are introduced. The older ones may be reading a long history, and must be able to finish.
	if chosen < 0 && isFull {
		return len(open) - 1
	}
	return chosen
}

// strangerRates limits the join requests of unauthorized peers. They can create any number of identities, so it counts
// by address and in total. The zero value is ready for use.
type strangerRates struct {
	mu                 sync.Mutex
	introduced, others siteRates
}

// allow counts a request from an address, and reports whether it is within the limits.
func (r *strangerRates) allow(site netip.Prefix, introduced bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if introduced {
		return r.introduced.allow(site)
	}
	return r.others.allow(site)
}

type siteRates struct {
	total  *rate.Limiter
	bySite map[netip.Prefix]*rate.Limiter // only those that are not full, so total limits their number
}

func (r *siteRates) allow(site netip.Prefix) bool {
	if r.total == nil {
		r.total = rate.NewLimiter(strangerTotalPerSecond, strangerTotalBurst)
		r.bySite = map[netip.Prefix]*rate.Limiter{}
	}

	own := r.bySite[site]
	if own == nil {
		own = rate.NewLimiter(strangerSitePerSecond, strangerSiteBurst)
	}

	// A request that one limit refuses must not count against the other.
	if own.Tokens() < 1 || !r.total.Allow() {
		return false
	}

	maps.DeleteFunc(r.bySite, func(_ netip.Prefix, l *rate.Limiter) bool { return l.Tokens() >= strangerSiteBurst })
	r.bySite[site] = own
	return own.Allow()
}

// siteOfPeer returns the site of a connection to a peer, or zero if there is none.
func siteOfPeer(h host.Host, id peer.ID) (site netip.Prefix) {
	if conns := h.Network().ConnsToPeer(id); len(conns) > 0 {
		site = siteOf(conns[0])
	}
	return site
}
