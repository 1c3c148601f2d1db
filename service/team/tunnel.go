package team

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/node/discover"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/userdir"
)

const tunnelIdle = time.Minute

// tunnel forwards this user's HTTP requests over libp2p to a voter of the region that the user has joined.
// This machine has no copy of the region's ledger and no vote.
type tunnel struct {
	home userdir.Dir
	team *Team
}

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

// OpenTunnel returns a handler that forwards requests to the team's region. It does not wait for the region, because
// records can wait in the outbox. The caller must call stop.
func (t *Team) OpenTunnel(
	dir userdir.Dir, version string, log *slog.Logger,
) (proxy http.Handler, stop func() error, err error) {
	key, err := Key(dir)
	if err != nil {
		return nil, nil, err
	}

	h, err := NewHost(key, version)
	if err != nil {
		return nil, nil, err
	}

	u := &tunnel{home: dir, team: t}
	voters := t.finder(h, KnownVoters(dir))
	ctx, cancel := context.WithCancel(context.Background())
	var finder sync.WaitGroup
	finder.Go(func() { voters.Run(ctx, func(state []byte) error { return SaveVoters(dir, state) }, log) })
	proxy = &httputil.ReverseProxy{
		Transport:    NewLink(h, t.Region, voters),
		ErrorHandler: u.unanswered,
		ErrorLog:     slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: t.Region}) },
	}

	return proxy, func() error {
		cancel()
		finder.Wait()
		return h.Close()
	}, nil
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
	return &http.Transport{DialContext: dial, IdleConnTimeout: tunnelIdle, MaxIdleConnsPerHost: 2}
}

// RoundTrip sends a request to a voter. If that one fails, hangs or has no leader, the client's next attempt goes to
// another.
func (l *Link) RoundTrip(r *http.Request) (*http.Response, error) {
	voter, err := l.voters.Voter(r.Context())
	if err != nil {
		return nil, err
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
	busy := res.StatusCode == http.StatusTooManyRequests && res.Header.Get("Content-Type") == client.MediaProblem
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

// machineUnknown ends the message of a tunnel whose key the region refuses.
const machineUnknown = "does not know this machine yet, or has revoked it: " +
	"`bizra join` shows the command that an operator must run. " +
	"A revoked machine first needs a new name: `bizra join --name NAME`"

// IsMachineUnknown reports whether a request to the service failed because the region refuses this machine's key.
func IsMachineUnknown(err error) bool {
	p, ok := errors.AsType[*client.Problem](err)
	return ok && strings.HasSuffix(p.Detail, machineUnknown)
}

// hasPolicy reports whether the hooks have a constitution of the region.
func (u *tunnel) hasPolicy() bool {
	records, err := settings.Open(string(u.home))
	if err != nil {
		return false
	}
	p, err := records.Policy()
	return err == nil && p.Region != ""
}

// unanswered answers a request if no node of the region did.
func (u *tunnel) unanswered(w http.ResponseWriter, r *http.Request, err error) {
	if r.Method == http.MethodGet && r.URL.Path == "/v1/policy" && !u.hasPolicy() {
		// The hooks need a constitution before the machine is registered. The one from joining must not replace a later
		// one.
		w.Header().Set("Content-Type", client.MediaJSON)
		_ = json.NewEncoder(w).Encode(u.team.policy()) // an error means that the client has gone
		return
	}
	p := client.Problem{
		Type:   "about:blank",
		Title:  http.StatusText(http.StatusServiceUnavailable),
		Status: http.StatusServiceUnavailable,
		Detail: fmt.Sprintf("no node of region %s answers: %v; "+
			"if its servers have changed, run `bizra join ADDRESS` with a new one", u.team.Region, err),
	}
	if errors.Is(err, p2p.ErrCallRefused) {
		p.Detail = "region " + u.team.Region + " " + machineUnknown

		// The code makes the governor deny calls. The status stays, so that a client tries another voter first.
		p.Code = new(pci.RejectRoleViolation)
	}
	w.Header().Set("Content-Type", client.MediaProblem)
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // an error means that the client has gone
}
