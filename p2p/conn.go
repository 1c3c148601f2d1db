package p2p

import (
	"context"
	"io"
	"net"
	"sync"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	manet "github.com/multiformats/go-multiaddr/net"
)

// Conn is a stream as a [net.Conn], for protocols such as HTTP.
type Conn struct {
	network.Stream
	ctx    context.Context // canceled when the connection is closed
	cancel context.CancelFunc
}

// DialConn opens a stream to a peer. It connects first if necessary. If this node may not use the protocol, a read or a
// write fails with [ErrCallRefused].
func DialConn(ctx context.Context, h host.Host, p peer.ID, proto protocol.ID) (*Conn, error) {
	s, err := h.NewStream(ctx, p, proto)
	if err != nil {
		return nil, wrapOpenError(ctx, p, proto, err)
	}
	return NewConn(s), nil
}

// NewConn returns a stream as a connection.
func NewConn(s network.Stream) *Conn {
	ctx, cancel := context.WithCancel(context.Background())
	return &Conn{s, ctx, cancel}
}

// Read implements [net.Conn]. It translates the peer's reset codes into errors such as [ErrCallRefused].
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Stream.Read(b)
	if err != nil && err != io.EOF { //nolint:errorlint // net/http compares with it, so it must not be wrapped
		err = StreamError(context.Background(), err)
	}
	return n, err
}

// Write implements [net.Conn]. A refusal can arrive before the request is written, so it translates errors as Read
// does.
func (c *Conn) Write(b []byte) (int, error) {
	n, err := c.Stream.Write(b)
	return n, StreamError(context.Background(), err)
}

// Close implements [net.Conn].
func (c *Conn) Close() error {
	err := c.Stream.Close()
	c.cancel()
	return err
}

// Abort resets the stream, so that the other side stops sending, and closes the connection.
func (c *Conn) Abort() {
	// The reset must come first. Once Done is closed, the stream's handler closes the stream gracefully, and a peer
	// that is still sending would block forever.
	_ = c.ResetWithError(network.StreamShutdown)
	c.cancel()
}

// Done returns a channel that is closed with the connection.
func (c *Conn) Done() <-chan struct{} { return c.ctx.Done() }

// LocalAddr implements [net.Conn].
func (c *Conn) LocalAddr() net.Addr { return peerAddr(c.Conn().LocalPeer()) }

// RemoteAddr implements [net.Conn]. It returns the peer's IP address, because servers use it to tell clients apart.
func (c *Conn) RemoteAddr() net.Addr { return remoteAddr(c.Conn()) }

// remoteAddr returns the remote IP address of a connection, or the peer's ID if it has none.
func remoteAddr(c network.Conn) net.Addr {
	if ip, err := manet.ToIP(c.RemoteMultiaddr()); err == nil {
		return &net.TCPAddr{IP: ip}
	}
	return peerAddr(c.RemotePeer())
}

// RemoteKey returns the Ed25519 public key with which the peer has connected, or nil if it has another kind of key.
func (c *Conn) RemoteKey() []byte {
	key, err := NodeKey(c.Conn().RemotePeer())
	if err != nil {
		return nil
	}
	return key[:]
}

// peerAddr is a peer ID as a [net.Addr].
type peerAddr peer.ID

func (peerAddr) Network() string  { return "libp2p" }
func (a peerAddr) String() string { return peer.ID(a).String() }

// Listener accepts the streams of one protocol as connections. Pass its Handle method to [ServeStream].
type Listener struct {
	self   peer.ID
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

// NewListener returns a listener for the node with this ID.
func NewListener(self peer.ID) *Listener {
	return &Listener{self: self, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Handle passes a stream to Accept. It returns when the connection is closed or ctx ends.
func (l *Listener) Handle(ctx context.Context, _ peer.ID, s network.Stream) error {
	c := NewConn(s)
	select {
	case l.conns <- c:
	case <-l.closed:
		return net.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}

	select {
	case <-c.Done():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Accept implements [net.Listener].
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements [net.Listener].
func (l *Listener) Addr() net.Addr { return peerAddr(l.self) }
