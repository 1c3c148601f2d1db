package p2p

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	strangerConnsMax     = 64
	strangerAdmitTimeout = 30 * time.Second
	strangerSweepDelay   = 10 * time.Millisecond // after an unauthorized peer has connected; more may follow
)

// UnauthorizedLimiter limits inbound connections from unauthorized peers: how many there are, and how long each may
// last unless the unauthorized peer is admitted. It ignores connections that this node dialed.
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
	return c.Stat().Direction == network.DirInbound && l.access.Role(c.RemotePeer()) == Unauthorized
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
	for i, c := range l.strangers() {
		if left := l.timeout - time.Since(c.Stat().Opened); left > 0 && i < l.connsMax {
			next = min(next, left)
		} else {
			_ = c.CloseWithError(network.ConnGated)
		}
	}
	return next
}
