package memnet

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"
)

// conn is one end of a connection.
type conn struct {
	network.Conn // nil; see the package comment
	host         *Host
	far          *conn         // the other end
	latency      time.Duration // to the other end
	dir          network.Direction
	opened       time.Time
	id           string
	release      func() // frees its place at the listener; nil at the dialer

	mu      sync.Mutex
	closed  bool
	streams []*stream
}

// connectHosts creates a connection unless the hosts are connected already.
func connectHosts(dialer, listener *Host, there, back time.Duration, release func()) (c *conn, made bool, err error) {
	// Lock the hosts in the order of their IDs, because each may dial the other at the same time.
	first := dialer
	second := listener
	if first.id > second.id {
		first, second = second, first
	}

	first.mu.Lock()
	defer first.mu.Unlock()

	second.mu.Lock()
	defer second.mu.Unlock()

	if c := dialer.conns[listener.id]; c != nil {
		return c, false, nil
	}
	if dialer.closed || listener.closed {
		return nil, false, ErrClosed
	}

	id := strconv.FormatUint(dialer.net.ids.Add(1), 10)
	now := time.Now()
	near := &conn{host: dialer, latency: there, dir: network.DirOutbound, opened: now, id: id}
	far := &conn{host: listener, latency: back, dir: network.DirInbound, opened: now, id: id, release: release}
	near.far = far
	far.far = near
	dialer.conns[listener.id] = near
	listener.conns[dialer.id] = far
	return near, true, nil
}

// emitConnected emits the events for a new connection at this end.
func (c *conn) emitConnected() {
	remote := c.far.host
	c.notify(func(f network.Notifiee) { f.Connected(&c.host.swarm, c) })
	_ = c.host.emitters.connectedness.Emit(event.EvtPeerConnectednessChanged{
		Peer:          remote.id,
		Connectedness: network.Connected,
	})
	_ = c.host.emitters.identified.Emit(event.EvtPeerIdentificationCompleted{
		Peer:        remote.id,
		Conn:        c,
		ListenAddrs: remote.Addrs(),
		Protocols:   remote.Protocols(),
	})
}

func (c *conn) notify(call func(network.Notifiee)) {
	c.host.mu.RLock()
	list := c.host.notified
	c.host.mu.RUnlock()
	for _, f := range list {
		call(f)
	}
}

// openStream opens a stream for the first protocol that the other end serves. The handler there starts one latency
// later.
func (c *conn) openStream(protos []protocol.ID) (network.Stream, error) {
	// libp2p opens a stream without waiting for the other end, so that succeeds even if nobody is there.
	if c.far.host.poweredOff.Load() {
		near, _ := newStreams(c, protos[0])
		if !c.addStream(near) {
			return nil, network.ErrReset
		}
		return near, nil
	}

	for _, p := range protos {
		handle := c.far.host.Handler(p)
		if handle == nil {
			continue
		}

		near, far := newStreams(c, p)
		if !c.addStream(near) || !c.far.addStream(far) {
			near.end(network.ErrReset)
			return nil, network.ErrReset
		}

		c.host.net.scheduler.callAfter(c.latency, func() { handle(far) })
		return near, nil
	}
	return nil, ErrNoProtocol
}

func (c *conn) addStream(s *stream) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.streams = append(c.streams, s)
	}
	return !c.closed
}

func (c *conn) removeStream(s *stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.streams = slices.DeleteFunc(c.streams, func(x *stream) bool { return x == s })
}

func (c *conn) Close() error {
	if c.closeEnd() && !c.host.poweredOff.Load() {
		c.far.closeEnd()
	}
	return nil
}

func (c *conn) CloseWithError(network.ConnErrorCode) error { return c.Close() }

// closeEnd reports whether this end was open.
func (c *conn) closeEnd() bool {
	c.mu.Lock()
	wasClosed := c.closed
	streams := slices.Clone(c.streams)
	c.closed = true
	c.mu.Unlock()
	if wasClosed {
		return false
	}
	if c.release != nil {
		c.release()
	}

	remote := c.far.host.id
	c.host.mu.Lock()
	if c.host.conns[remote] == c {
		delete(c.host.conns, remote)
	}
	c.host.mu.Unlock()
	for _, s := range streams {
		s.end(network.ErrReset)
	}

	c.notify(func(f network.Notifiee) { f.Disconnected(&c.host.swarm, c) })
	_ = c.host.emitters.connectedness.Emit(event.EvtPeerConnectednessChanged{
		Peer:          remote,
		Connectedness: network.NotConnected,
	})
	return true
}

func (c *conn) ID() string                    { return c.id }
func (c *conn) LocalPeer() peer.ID            { return c.host.id }
func (c *conn) RemotePeer() peer.ID           { return c.far.host.id }
func (c *conn) RemoteMultiaddr() ma.Multiaddr { return c.far.host.address }

func (c *conn) IsClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

func (c *conn) Stat() network.ConnStats {
	return network.ConnStats{Stats: network.Stats{Direction: c.dir, Opened: c.opened}}
}

func (c *conn) GetStreams() (list []network.Stream) {
	for _, s := range c.openStreams() {
		list = append(list, s)
	}
	return list
}

func (c *conn) openStreams() []*stream {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.streams)
}
