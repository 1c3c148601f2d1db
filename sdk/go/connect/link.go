package connect

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// streamIdleMax is how long an unused stream stays open.
const streamIdleMax = time.Minute

// NoVoterError says why each node that a [Link] knows cannot take a request.
type NoVoterError struct{ error }

// Unwrap returns the errors of the nodes.
func (e *NoVoterError) Unwrap() error { return e.error }

// Link sends HTTP requests to the voters of a region. It has a connection only while it has requests, and for a short
// time afterward.
type Link struct {
	region  string
	voters  *discover.Finder
	streams *http.Transport // the host of a URL is a peer ID
}

// NewLink returns a link that uses the finder of the same host. The caller runs the finder.
func NewLink(h host.Host, region string, voters *discover.Finder) *Link {
	streams := OverStreams(h)
	// A new stream needs no round trip, and a full voter closes the connections without streams first.
	streams.DisableKeepAlives = true
	return &Link{region: region, voters: voters, streams: streams}
}

// NewHost returns a libp2p host that only makes outgoing connections. If key is nil, the host gets a new one.
func NewHost(key *pci.PrivateKey, version string) (h host.Host, err error) {
	if key == nil {
		if key, err = pci.GenerateKey(); err != nil {
			return nil, err
		}
	}
	if h, err = p2p.NewHost(p2p.Config{Key: key, Version: version}); err != nil {
		return nil, fmt.Errorf("start libp2p: %w", err)
	}
	return h, nil
}

// OverStreams returns a transport for URLs whose host is a peer ID.
func OverStreams(h host.Host) *http.Transport {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		id, err := peer.Decode(strings.TrimSuffix(address, ":80"))
		if err != nil {
			return nil, err
		}
		return p2p.DialConn(ctx, h, id, p2p.ProtocolHTTP)
	}
	return &http.Transport{DialContext: dial, IdleConnTimeout: streamIdleMax, MaxIdleConnsPerHost: 2}
}

// RoundTrip sends a request to a voter. If that one fails, hangs or has no leader, the client's next attempt goes to
// another.
func (l *Link) RoundTrip(r *http.Request) (*http.Response, error) {
	voter, err := l.voters.Voter(r.Context())
	if err != nil {
		return nil, &NoVoterError{err}
	}

	// The service reads these while its user does nothing.
	polled := r.URL.Path == "/v1/policy" || r.URL.Path == "/v1/spending"
	done := l.voters.Use(voter, !polled)
	r = r.Clone(r.Context())
	r.Host = l.region
	r.URL.Host = voter.String()
	res, err := l.streams.RoundTrip(r)
	if err != nil || cannotServe(res) {
		l.voters.Failed(voter)
	}
	if err != nil {
		done()
		return nil, err
	}

	res.Body = heldBody{res.Body, done}
	return res, nil
}

// cannotServe reports whether another voter may do better. A 429 with a receipt is the decision of the whole region.
func cannotServe(res *http.Response) bool {
	busy := res.StatusCode == http.StatusTooManyRequests && res.Header.Get("Content-Type") == wire.MediaProblem
	return busy || res.StatusCode == http.StatusServiceUnavailable
}

// heldBody keeps the connection open until the response has been read.
type heldBody struct {
	io.ReadCloser
	done func()
}

func (b heldBody) Close() error {
	defer b.done()
	return b.ReadCloser.Close()
}
