package netutil

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
)

// ConnLimit limits the open connections of one HTTP server. The server must serve [ConnLimit.Listen], and use
// [ConnLimit.ConnState] and [WithConn] as its ConnState and ConnContext hooks.
//
// A new connection beyond the limit replaces the one that has been idle for longest. So clients that connect without a
// request, or never finish one, cannot block others. The server protects a connection with [MarkBusy].
//
// A client can keep its connections busy by not reading. So the remote address with the most connections loses one
// first, even a busy one, if it has more than an eighth of them or if none is idle.
type ConnLimit struct {
	max     int
	evicted func()

	mu     sync.Mutex
	idle   []*conn            // connections that may be closed, the longest idle first
	from   map[string][]*conn // by remote address, the oldest first
	count  int
	ending bool          // close connections without a request
	freed  chan struct{} // signals that a connection was closed or became idle; capacity 1
}

// NewConnLimit returns a limit that calls evicted for each connection that it closes for another.
func NewConnLimit(limit int, evicted func()) *ConnLimit {
	return &ConnLimit{max: limit, evicted: evicted, from: map[string][]*conn{}, freed: make(chan struct{}, 1)}
}

type conn struct {
	net.Conn
	all     *ConnLimit
	address string // see [RemoteName]

	asked bool // the client has begun to send a request, and does not have the whole response; under all.mu
	gone  bool // under all.mu
}

// Listen returns a listener whose connections count.
func (s *ConnLimit) Listen(l net.Listener) net.Listener {
	return &boundListener{Listener: l, conns: s, closed: make(chan struct{})}
}

type boundListener struct {
	net.Listener
	conns  *ConnLimit
	once   sync.Once
	closed chan struct{}
}

func (l *boundListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	for {
		if taken := l.conns.take(c); taken != nil {
			return taken, nil
		}
		select {
		case <-l.conns.freed:
		case <-l.closed:
			_ = c.Close()
			return nil, net.ErrClosed
		}
	}
}

func (l *boundListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// take adds a connection. If necessary, it closes another one. It returns nil if none may be closed.
func (s *ConnLimit) take(c net.Conn) *conn {
	s.mu.Lock()
	var evicted *conn
	if s.count >= s.max {
		evicted = s.victim()
	}
	if evicted != nil {
		s.forget(evicted)
	}

	var taken *conn
	if s.count < s.max {
		taken = &conn{Conn: c, all: s, address: RemoteName(c.RemoteAddr())}
		if taken.address != "" {
			s.from[taken.address] = append(s.from[taken.address], taken)
		}
		s.idle = append(s.idle, taken)
		s.count++
	}
	s.mu.Unlock()
	if evicted != nil {
		s.evicted()
		_ = evicted.Close()
	}
	return taken
}

// victim returns the connection to close for a new one, or nil. The caller must hold mu.
func (s *ConnLimit) victim() *conn {
	var most []*conn // of one address
	for _, conns := range s.from {
		if len(conns) > len(most) {
			most = conns
		}
	}

	exceedsShare := len(most) > s.max/AddressShare
	for _, c := range s.idle {
		if !exceedsShare || c.address == most[0].address {
			return c
		}
	}

	if len(most) == 0 {
		return nil
	}
	return most[0]
}

// forget removes a connection. The caller must hold mu.
func (s *ConnLimit) forget(c *conn) {
	if c.gone {
		return
	}

	c.gone = true
	s.count--
	s.idle = slices.DeleteFunc(s.idle, func(other *conn) bool { return other == c })
	s.from[c.address] = slices.DeleteFunc(s.from[c.address], func(other *conn) bool { return other == c })
	if len(s.from[c.address]) == 0 {
		delete(s.from, c.address)
	}
	s.wake()
}

func (s *ConnLimit) wake() {
	select {
	case s.freed <- struct{}{}:
	default:
	}
}

// UnwrapConn returns the connection that a [ConnLimit] has wrapped, or c itself.
func UnwrapConn(c net.Conn) net.Conn {
	if counted, ok := c.(*conn); ok {
		return counted.Conn
	}
	return c
}

func (c *conn) Close() error {
	c.all.mu.Lock()
	c.all.forget(c)
	c.all.mu.Unlock()
	return c.Conn.Close()
}

func (c *conn) work(busy bool) {
	s := c.all
	s.mu.Lock()
	defer s.mu.Unlock()

	if at := slices.Index(s.idle, c); at >= 0 {
		s.idle = slices.Delete(s.idle, at, at+1)
	}
	if !busy && !c.gone {
		s.idle = append(s.idle, c)
		s.wake()
	}
}

// ConnState follows the state of a connection.
func (s *ConnLimit) ConnState(of net.Conn, state http.ConnState) {
	c := connBelow(of)
	if c == nil {
		return
	}

	s.mu.Lock()
	c.asked = state == http.StateActive
	unwanted := s.ending && !c.asked
	s.mu.Unlock()
	if unwanted {
		_ = c.Close()
	}
	if state == http.StateIdle { // the whole response is sent
		c.work(false)
	}
}

// CloseIdle closes all connections without a request, now and later. Otherwise, a shutdown of net/http would wait
// five seconds for connections that have sent nothing, and for clients that do not read the end of TLS.
func (s *ConnLimit) CloseIdle() {
	s.mu.Lock()
	s.ending = true
	unasked := slices.DeleteFunc(slices.Clone(s.idle), func(c *conn) bool { return c.asked })
	s.mu.Unlock()
	for _, c := range unasked {
		_ = c.Close()
	}
}

type connKey struct{}

// WithConn returns the context of a connection's requests.
func WithConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, connBelow(c))
}

// connBelow returns the counted connection below TLS, or nil.
func connBelow(c net.Conn) *conn {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	below, _ := c.(*conn)
	return below
}

func connOf(r *http.Request) *conn {
	c, _ := r.Context().Value(connKey{}).(*conn)
	return c
}

// MarkBusy protects a request's connection from being closed for a new one, until the client has the whole response.
func MarkBusy(r *http.Request) {
	if c := connOf(r); c != nil { // nil with another listener, as in tests
		c.work(true)
	}
}

// MarkReceiving marks a request's connection as idle from now on, because the server waits for more of the body.
func MarkReceiving(r *http.Request) {
	if c := connOf(r); c != nil {
		c.work(false)
	}
}
