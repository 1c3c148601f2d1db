package p2p

import (
	"context"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
)

// httpIdleMax is how long an unused stream of an HTTP client stays open.
const httpIdleMax = time.Minute

// NewHTTPTransport returns a transport over [ProtocolHTTP], for URLs whose host is a peer ID.
func NewHTTPTransport(h host.Host) *http.Transport {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		// net/http appends the default port to the URL's host.
		id, err := peer.Decode(strings.TrimSuffix(address, ":80"))
		if err != nil {
			return nil, err
		}

		// The client has its own schedule of retries, which libp2p's dial backoff would outlast.
		return DialConn(network.WithForceDirectDial(ctx, "no backoff"), h, id, ProtocolHTTP)
	}
	return &http.Transport{DialContext: dial, IdleConnTimeout: httpIdleMax, MaxIdleConnsPerHost: 2}
}
