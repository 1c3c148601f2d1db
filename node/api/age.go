package api

import (
	"context"
	"net"
	"net/http"
	"time"
)

// connectionAgeMax is how long a client may reuse a TCP connection. A load balancer chooses a node for each connection,
// so without this limit a new node would get nothing from the clients that are connected already.
const connectionAgeMax = 30 * time.Second

type connectedKey struct{}

func withConnectTime(ctx context.Context, c net.Conn) context.Context {
	if _, isTCP := c.RemoteAddr().(*net.TCPAddr); !isTCP {
		return ctx
	}
	return context.WithValue(ctx, connectedKey{}, time.Now())
}

// retireIfOld makes this response the last one of an old connection. It cuts off no request and no stream.
func retireIfOld(w http.ResponseWriter, r *http.Request) {
	if connected, ok := r.Context().Value(connectedKey{}).(time.Time); ok && time.Since(connected) > connectionAgeMax {
		w.Header().Set("Connection", "close")
	}
}
