package api

import (
	"context"
	"crypto/ed25519"
	"net"
	"net/http"
	"time"

	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/node/internal/auth"
)

// connectionAgeMax is how long a client may reuse a TCP connection. A load balancer chooses a node for each connection,
// so without this limit a new node would get nothing from the clients that are connected already.
const connectionAgeMax = 30 * time.Second

// connection is what the server knows about a connection before it reads a request.
type connection struct {
	auth.Conn
	opened time.Time // zero unless the client has a TCP address
}

type connectionKey struct{}

// connContext returns the base context for a connection's requests, which records the connection's address and kind:
// TCP, the private socket, or libp2p with the peer's key.
func connContext(ctx context.Context, c net.Conn) context.Context {
	var conn connection
	conn.Address = netutil.RemoteName(c.RemoteAddr())
	if _, isTCP := c.RemoteAddr().(*net.TCPAddr); isTCP {
		conn.opened = time.Now()
	}

	switch inner := netutil.UnwrapConn(c).(type) {
	case privateConn:
		conn.PrivateSocket = true
	case interface{ RemoteKey() []byte }:
		conn.Libp2p = true
		if key := inner.RemoteKey(); len(key) == ed25519.PublicKeySize {
			conn.PeerKey = (*[32]byte)(key)
		}
	}

	return netutil.WithConn(context.WithValue(ctx, connectionKey{}, conn), c)
}

// connectionOf returns the connection of a request, or the zero value for an in-process request.
func connectionOf(r *http.Request) connection {
	conn, _ := r.Context().Value(connectionKey{}).(connection)
	return conn
}

// closeIfOld makes this response the last one on a connection that is older than [connectionAgeMax]. It interrupts no
// request and no stream.
func closeIfOld(w http.ResponseWriter, r *http.Request) {
	if opened := connectionOf(r).opened; !opened.IsZero() && time.Since(opened) > connectionAgeMax {
		w.Header().Set("Connection", "close")
	}
}
