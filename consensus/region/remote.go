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

type remote struct {
	id    raft.ServerID
	layer *streamLayer
	trans *raft.NetworkTransport
	done  chan struct{} // closed by close
	once  sync.Once

	nextHeartbeat   atomic.Int64  // earliest time, in nanoseconds since the transport started
	heartbeatFailed chan struct{} // has room for one; wakes the pipeline

	pipeline atomic.Pointer[pipeline] // the latest, which may be closed; nil before the first
}

func newRemote(t *transport, id raft.ServerID) *remote {
	layer := &streamLayer{
		ctx: t.ctx, network: t.cfg.Network, peer: id, timeout: t.cfg.RPCTimeout,
		offered: make(chan *conn), closed: make(chan struct{}), conns: make(map[*conn]struct{}),
	}
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  layer,
		MaxPool: connPoolMax,
		Timeout: t.cfg.RPCTimeout,
		Logger:  newRaftLogger(t.cfg.Logger.With("peer", string(id))),
	})

	trans.TimeoutScale = snapshotBytesPerTimeout
	return &remote{
		id: id, layer: layer, trans: trans, done: make(chan struct{}), heartbeatFailed: make(chan struct{}, 1),
	}
}

// close closes the peer's streams and waits for the handlers of incoming ones.
func (r *remote) close() {
	r.once.Do(func() {
		close(r.done)
		r.trans.CloseStreams()
		_ = r.trans.Close() // closes the layer; never fails
	})
	r.layer.handlers.Wait()
}

// streamLayer accepts and opens Raft's streams for one peer.
type streamLayer struct {
	ctx       context.Context
	network   Network
	peer      raft.ServerID
	timeout   time.Duration
	offered   chan *conn
	closed    chan struct{}
	receiving atomic.Int32 // number of snapshots that are being received
	sending   atomic.Int32 // number of snapshots that are being sent
	underWay  atomic.Int64 // bytes of Raft entries that were sent to the peer, and have no response yet

	handlers sync.WaitGroup // of incoming streams, until they are closed

	mu      sync.Mutex // guards what follows
	conns   map[*conn]struct{}
	inbound int
	ended   bool
}

func (l *streamLayer) offer(c net.Conn) error {
	wrapped, err := l.track(c, true)
	if err != nil {
		return err
	}

	select {
	case l.offered <- wrapped:
		return nil
	case <-l.closed:
		_ = wrapped.Close()
		return net.ErrClosed
	}
}

func (l *streamLayer) track(c net.Conn, inbound bool) (*conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.ended {
		return nil, net.ErrClosed
	}
	if inbound && l.inbound >= inboundStreamsMax {
		return nil, fmt.Errorf("more than %d concurrent streams", inboundStreamsMax)
	}

	wrapped := &conn{Conn: c, layer: l, inbound: inbound}
	l.conns[wrapped] = struct{}{}
	if inbound {
		l.inbound++
		l.handlers.Add(1)
	}
	return wrapped, nil
}

func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.offered:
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

	wrapped, err := l.track(c, false)
	if err != nil {
		abort(c)
		return nil, err
	}
	return wrapped, nil
}

// Close implements net.Listener. It closes all streams of the peer.
func (l *streamLayer) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ended {
		l.ended = true
		close(l.closed)
	}
	for c := range l.conns {
		abort(c.Conn)
	}
	return nil
}

func (l *streamLayer) dropInbound() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		if c.inbound {
			abort(c.Conn)
		}
	}
}

func (l *streamLayer) Addr() net.Addr { return peerAddr(l.network.Local()) }

var errUnanswered = errors.New("too many bytes in outstanding Raft requests")

// conn limits how much a peer may send before it gets a response, and how long a snapshot may stall. Raft sets no
// deadline itself.
type conn struct {
	net.Conn
	layer      *streamLayer
	inbound    bool
	unanswered atomic.Int64
	bounded    atomic.Bool // a read deadline is set
	once       sync.Once
}

func (c *conn) Read(b []byte) (int, error) {
	if !c.inbound {
		return c.Conn.Read(b)
	}

	if c.layer.receiving.Load() > 0 {
		// A snapshot may have any size, but it must not stall.
		c.bounded.Store(true)
		if err := c.Conn.SetReadDeadline(time.Now().Add(c.layer.timeout)); err != nil {
			return 0, err
		}
	} else {
		if hadDeadline := c.bounded.Swap(false); hadDeadline {
			if err := c.Conn.SetReadDeadline(time.Time{}); err != nil {
				return 0, err
			}
		}
		if c.unanswered.Load() > rpcBytesMax {
			return 0, errUnanswered
		}
	}

	n, err := c.Conn.Read(b)
	c.unanswered.Add(int64(n))
	return n, err
}

// Raft gives each RPC the same time. These methods add the time that the entries under way need on a slow link. A
// heartbeat gets it too, because it may wait behind them.

func (c *conn) SetDeadline(at time.Time) error { return c.Conn.SetDeadline(c.extended(at)) }

func (c *conn) SetReadDeadline(at time.Time) error { return c.Conn.SetReadDeadline(c.extended(at)) }

func (c *conn) SetWriteDeadline(at time.Time) error { return c.Conn.SetWriteDeadline(c.extended(at)) }

func (c *conn) extended(deadline time.Time) time.Time {
	if deadline.IsZero() {
		return deadline
	}
	return deadline.Add(progress.Allowance(int(c.layer.underWay.Load())))
}

func (c *conn) Write(b []byte) (int, error) {
	if c.layer.sending.Load() > 0 {
		stalled := time.AfterFunc(snapshotStallMax, func() { abort(c.Conn) })
		defer stalled.Stop()
	}

	c.unanswered.Store(0)
	return c.Conn.Write(b)
}

func (c *conn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		c.layer.mu.Lock()
		delete(c.layer.conns, c)
		if c.inbound {
			c.layer.inbound--
		}
		c.layer.mu.Unlock()

		if c.inbound {
			c.layer.handlers.Done()
		}
	})

	return err
}
