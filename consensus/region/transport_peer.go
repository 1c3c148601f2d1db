package region

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/progress"
)

type peerTransport struct {
	id    raft.ServerID
	layer *streamLayer
	trans *raft.NetworkTransport
	done  chan struct{} // closed by close
	once  sync.Once

	nextHeartbeat   atomic.Int64  // earliest time, in nanoseconds since the transport started
	heartbeatFailed chan struct{} // has room for one; wakes the pipeline

	pipeline atomic.Pointer[pipeline] // the latest, which may be closed; nil before the first
}

func newPeerTransport(t *transport, id raft.ServerID) *peerTransport {
	layer := &streamLayer{
		ctx: t.ctx, network: t.cfg.Network, peer: id, timeout: t.cfg.RPCTimeout,
		incoming: make(chan *peerConn), closed: make(chan struct{}), conns: make(map[*peerConn]struct{}),
	}
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  layer,
		MaxPool: connPoolMax,
		Timeout: t.cfg.RPCTimeout,
		Logger:  newRaftLogger(t.cfg.Logger.With("peer", string(id))),
	})

	trans.TimeoutScale = snapshotBytesPerTimeout
	return &peerTransport{
		id: id, layer: layer, trans: trans, done: make(chan struct{}), heartbeatFailed: make(chan struct{}, 1),
	}
}

// close closes the peer's streams and waits for the handlers of incoming ones.
func (p *peerTransport) close() {
	p.once.Do(func() {
		close(p.done)
		p.trans.CloseStreams()
		_ = p.trans.Close() // closes the layer; never fails
	})
	p.layer.handlers.Wait()
}

// streamLayer accepts and opens Raft's streams for one peer.
type streamLayer struct {
	ctx                context.Context
	network            Network
	peer               raft.ServerID
	timeout            time.Duration
	incoming           chan *peerConn
	closed             chan struct{}
	snapshotsReceiving atomic.Int32 // number of snapshots that are being received
	snapshotsSending   atomic.Int32 // number of snapshots that are being sent
	inFlightBytes      atomic.Int64 // bytes of Raft entries that were sent to the peer, and have no response yet

	handlers sync.WaitGroup // of incoming streams, until they are closed

	mu           sync.Mutex // guards what follows
	conns        map[*peerConn]struct{}
	inboundCount int
	isClosed     bool
}

func (l *streamLayer) enqueueInbound(c net.Conn) error {
	wrapped, err := l.trackConn(c, true)
	if err != nil {
		return err
	}

	select {
	case l.incoming <- wrapped:
		return nil
	case <-l.closed:
		_ = wrapped.Close()
		return net.ErrClosed
	}
}

func (l *streamLayer) trackConn(c net.Conn, inbound bool) (*peerConn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.isClosed {
		return nil, net.ErrClosed
	}
	if inbound && l.inboundCount >= inboundStreamsMax {
		return nil, fmt.Errorf("more than %d concurrent streams", inboundStreamsMax)
	}

	wrapped := &peerConn{Conn: c, layer: l, isInbound: inbound}
	l.conns[wrapped] = struct{}{}
	if inbound {
		l.inboundCount++
		l.handlers.Add(1)
	}
	return wrapped, nil
}

func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.incoming:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Dial implements raft.StreamLayer. It ignores the address.
func (l *streamLayer) Dial(_ raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.ctx, timeout)
	defer cancel()

	c, err := l.network.Open(ctx, l.peer)
	if err != nil {
		return nil, err
	}

	wrapped, err := l.trackConn(c, false)
	if err != nil {
		resetStream(c)
		return nil, err
	}
	return wrapped, nil
}

// Close implements net.Listener. It closes all streams of the peer.
func (l *streamLayer) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isClosed {
		l.isClosed = true
		close(l.closed)
	}
	for c := range l.conns {
		resetStream(c.Conn)
	}
	return nil
}

func (l *streamLayer) resetInbound() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		if c.isInbound {
			resetStream(c.Conn)
		}
	}
}

func (l *streamLayer) Addr() net.Addr { return peerAddr(l.network.Local()) }

var errTooManyRequestBytes = errors.New("too many bytes in outstanding Raft requests")

// peerConn limits how much a peer may send before it gets a response, and how long a snapshot may stall. Raft sets no
// deadline itself.
type peerConn struct {
	net.Conn
	layer              *streamLayer
	isInbound          bool
	bytesSinceResponse atomic.Int64
	hasReadDeadline    atomic.Bool // a read deadline is set
	once               sync.Once
}

func (c *peerConn) Read(b []byte) (int, error) {
	if !c.isInbound {
		return c.Conn.Read(b)
	}

	if c.layer.snapshotsReceiving.Load() > 0 {
		// A snapshot may have any size, but it must not stall.
		c.hasReadDeadline.Store(true)
		if err := c.Conn.SetReadDeadline(time.Now().Add(c.layer.timeout)); err != nil {
			return 0, err
		}
	} else {
		if hadDeadline := c.hasReadDeadline.Swap(false); hadDeadline {
			if err := c.Conn.SetReadDeadline(time.Time{}); err != nil {
				return 0, err
			}
		}
		if c.bytesSinceResponse.Load() > rpcBytesMax {
			return 0, errTooManyRequestBytes
		}
	}

	n, err := c.Conn.Read(b)
	c.bytesSinceResponse.Add(int64(n))
	return n, err
}

// Raft gives each RPC the same time. These methods add the time that the entries under way need on a slow link. A
// heartbeat gets it too, because it may wait behind them.

func (c *peerConn) SetDeadline(at time.Time) error { return c.Conn.SetDeadline(c.extendDeadline(at)) }

func (c *peerConn) SetReadDeadline(at time.Time) error {
	return c.Conn.SetReadDeadline(c.extendDeadline(at))
}

func (c *peerConn) SetWriteDeadline(at time.Time) error {
	return c.Conn.SetWriteDeadline(c.extendDeadline(at))
}

func (c *peerConn) extendDeadline(deadline time.Time) time.Time {
	if deadline.IsZero() {
		return deadline
	}
	return deadline.Add(progress.Allowance(int(c.layer.inFlightBytes.Load())))
}

func (c *peerConn) Write(b []byte) (int, error) {
	if c.layer.snapshotsSending.Load() > 0 {
		stallTimer := time.AfterFunc(snapshotStallMax, func() { resetStream(c.Conn) })
		defer stallTimer.Stop()
	}

	c.bytesSinceResponse.Store(0)
	return c.Conn.Write(b)
}

func (c *peerConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		c.layer.mu.Lock()
		delete(c.layer.conns, c)
		if c.isInbound {
			c.layer.inboundCount--
		}
		c.layer.mu.Unlock()

		if c.isInbound {
			c.layer.handlers.Done()
		}
	})

	return err
}
