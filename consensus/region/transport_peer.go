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

// peerTransport is the raft.NetworkTransport that carries all RPCs to and from one peer; see [transport].
type peerTransport struct {
	id    raft.ServerID
	layer *streamLayer
	trans *raft.NetworkTransport
	done  chan struct{} // closed by close
	once  sync.Once

	nextHeartbeat   atomic.Int64  // when the next one is due, in nanoseconds since the transport started
	heartbeatFailed chan struct{} // buffer of one; wakes a paused pipeline

	pipeline atomic.Pointer[pipeline] // the latest, which may be closed; nil before the first
}

// newPeerTransport creates the NetworkTransport for one peer. Each peer has its own, because a NetworkTransport does
// not reveal who sent an RPC. It dials only when the first RPC is sent.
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

	// Raft scales a snapshot's timeout by its size. Make it practically unlimited, because the receiver also verifies
	// it.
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

// streamLayer is the raft.StreamLayer for one peer. It accepts and opens that peer's streams, and tracks them so that
// Close can reset them.
type streamLayer struct {
	ctx                context.Context
	network            Network
	peer               raft.ServerID
	timeout            time.Duration
	incoming           chan *peerConn // from enqueueInbound to Accept
	closed             chan struct{}
	snapshotsReceiving atomic.Int32 // number of snapshots that are being received
	snapshotsSending   atomic.Int32 // number of snapshots that are being sent
	inFlightBytes      atomic.Int64 // of the Raft entries that were sent to the peer and have no response yet

	handlers sync.WaitGroup // counts the inbound streams until Raft closes them

	mu           sync.Mutex // guards the fields below
	conns        map[*peerConn]struct{}
	inboundCount int
	isClosed     bool
}

// enqueueInbound hands a stream that the peer has opened to Raft's Accept loop. It blocks until Raft takes it, or the
// layer is closed.
func (l *streamLayer) enqueueInbound(c net.Conn) error {
	wrapped, err := l.trackConn(c, true /* inbound */)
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

// trackConn wraps a stream and registers it with the layer. It fails if the layer is closed, or if the peer has too
// many inbound streams.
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

// Accept implements net.Listener. It returns the streams that are passed to enqueueInbound.
func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.incoming:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Dial implements raft.StreamLayer. It ignores the address, because the layer has only one peer.
func (l *streamLayer) Dial(_ raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.ctx, timeout)
	defer cancel()

	c, err := l.network.Open(ctx, l.peer)
	if err != nil {
		return nil, err
	}

	wrapped, err := l.trackConn(c, false /* inbound */)
	if err != nil {
		resetStream(c)
		return nil, err
	}
	return wrapped, nil
}

// Close implements net.Listener. It resets all streams of the peer.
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

// resetInbound resets all streams that the peer has opened.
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

// peerConn is a stream to or from a peer. It limits how much the peer may send before it gets a response, and how long
// a snapshot may stall. Raft itself sets no deadline on inbound streams.
type peerConn struct {
	net.Conn
	layer              *streamLayer
	isInbound          bool
	bytesSinceResponse atomic.Int64 // read since the last Write
	hasReadDeadline    atomic.Bool  // Read has set one for a snapshot
	once               sync.Once
}

// Read implements net.Conn. On an inbound stream, it fails if a snapshot stalls, or if other requests exceed
// rpcBytesMax without a response.
func (c *peerConn) Read(buf []byte) (int, error) {
	if !c.isInbound {
		return c.Conn.Read(buf)
	}

	if c.layer.snapshotsReceiving.Load() > 0 {
		// A snapshot may have any size, but it must not stall.
		c.hasReadDeadline.Store(true)
		if err := c.Conn.SetReadDeadline(time.Now().Add(c.layer.timeout)); err != nil {
			return 0, err
		}
	} else {
		// The snapshot has ended, and a stream may be idle between RPCs for any time.
		if hadDeadline := c.hasReadDeadline.Swap(false); hadDeadline {
			if err := c.Conn.SetReadDeadline(time.Time{}); err != nil {
				return 0, err
			}
		}

		// Raft decodes a whole request into memory, and has no size limit of its own.
		if c.bytesSinceResponse.Load() > rpcBytesMax {
			return 0, errTooManyRequestBytes
		}
	}

	n, err := c.Conn.Read(buf)
	c.bytesSinceResponse.Add(int64(n))
	return n, err
}

// SetDeadline implements net.Conn. It extends the deadline; see [peerConn.extendDeadline].
func (c *peerConn) SetDeadline(at time.Time) error { return c.Conn.SetDeadline(c.extendDeadline(at)) }

// SetReadDeadline implements net.Conn. It extends the deadline; see [peerConn.extendDeadline].
func (c *peerConn) SetReadDeadline(at time.Time) error {
	return c.Conn.SetReadDeadline(c.extendDeadline(at))
}

// SetWriteDeadline implements net.Conn. It extends the deadline; see [peerConn.extendDeadline].
func (c *peerConn) SetWriteDeadline(at time.Time) error {
	return c.Conn.SetWriteDeadline(c.extendDeadline(at))
}

// extendDeadline adds the time that the in-flight entries need on a slow link, because Raft gives every RPC the same
// timeout regardless of its size. Heartbeats get the extension too, because they may be queued behind those entries.
// The zero time, which means no deadline, is unchanged.
func (c *peerConn) extendDeadline(deadline time.Time) time.Time {
	if deadline.IsZero() {
		return deadline
	}
	return deadline.Add(progress.Allowance(int(c.layer.inFlightBytes.Load())))
}

// Write implements net.Conn. While a snapshot is being sent, it resets the stream if the write blocks for
// snapshotStallMax.
func (c *peerConn) Write(b []byte) (int, error) {
	if c.layer.snapshotsSending.Load() > 0 {
		stallTimer := time.AfterFunc(snapshotStallMax, func() { resetStream(c.Conn) })
		defer stallTimer.Stop()
	}

	// On an inbound stream, every write is a response.
	c.bytesSinceResponse.Store(0)
	return c.Conn.Write(b)
}

// Close closes the stream and unregisters it from its layer. It may be called more than once.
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
