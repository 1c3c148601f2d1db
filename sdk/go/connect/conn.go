package connect

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Options configures a connection. The zero value is ready to use.
type Options struct {
	// Version is the program version reported to the voters.
	Version string
	// Log, if non-nil, receives errors from background tasks.
	Log *slog.Logger
	// Host is a libp2p host to use in place of a new one. It must have the profile's key, and the caller closes it.
	Host host.Host

	// Explain formats a rejection for display to the user. By default, the error text is used.
	Explain func(*RefusedError) string
	// FailFast fails a request as soon as one voter reports that access was revoked. By default the client retries
	// rather than trust a single voter.
	FailFast bool
}

// openHost returns o.Host, or else a new host that only makes outgoing connections. If key is nil, the new host gets a
// random key. closeHost does not close o.Host.
func (o Options) openHost(key *pci.PrivateKey) (h host.Host, closeHost func() error, err error) {
	if o.Host != nil {
		return o.Host, func() error { return nil }, nil
	}

	if key == nil {
		if key, err = pci.GenerateKey(); err != nil {
			return nil, nil, err
		}
	}
	if h, err = p2p.NewHost(p2p.Config{Key: key, Version: o.Version}); err != nil {
		return nil, nil, fmt.Errorf("start libp2p: %w", err)
	}
	return h, h.Close, nil
}

// Conn is an [http.RoundTripper] that sends every request to a voter in a profile's region. It closes the network
// connection after a short idle period. It is safe for concurrent use.
type Conn struct {
	profile   Profile
	opts      Options
	finder    *discover.Finder
	transport http.RoundTripper
	lease     *Lease // nil if the profile needs none

	stop      context.CancelFunc
	running   sync.WaitGroup
	closeHost func() error

	responded atomic.Bool // a voter has responded to the last request
	wrote     atomic.Bool // a request may have changed the region
}

// Connect returns a connection to the profile's region. It does not wait for the region. The caller must close it.
func (p *Profile) Connect(opts Options) (*Conn, error) {
	if p.Key == nil {
		return nil, errors.New("the profile has no key: set Key after LoadProfile")
	}
	nodes, err := p.seedNodes()
	if err != nil {
		return nil, err
	}
	h, closeHost, err := opts.openHost(p.Key)
	if err != nil {
		return nil, err
	}

	known := p.knownVoters()
	finder := discover.NewFinder(h, p.Document, p.Region, nodes, known)
	ctx, stop := context.WithCancel(context.Background())
	c := &Conn{
		profile:   *p,
		opts:      opts,
		finder:    finder,
		transport: newVoterTransport(h, p.Region, finder),
		stop:      stop,
		closeHost: closeHost,
	}

	log := cmp.Or(opts.Log, slog.New(slog.DiscardHandler))
	saveVoters := p.newVoterSaver(known)
	c.running.Go(func() { finder.Run(ctx, saveVoters, log) })

	// For an agent without a lease, a renewal only checks its status, and joins again if a restore has lost it.
	if p.Leased || p.Role == grant.Agent {
		c.lease = &Lease{Host: h, Key: p.Key, Voters: finder, Invitation: p.Invitation, Log: log}
		renewals := newRenewer(c.lease.renew, log)
		c.transport = &leasedTransport{next: c.transport, renewals: renewals}
		c.running.Go(func() {
			// The first request renews the lease, so a program that sends none does not dial at once.
			if periodic.Sleep(ctx, periodic.Vary(checkInterval)) == nil {
				renewals.run(ctx)
			}
		})
	}
	return c, nil
}

// Client returns an API client that uses the connection, overriding cfg.URLs, cfg.Name, and cfg.HTTPClient. For an
// agent, cfg.Keys defaults to the profile's key, which lets the agent read its own entries.
func (c *Conn) Client(cfg client.Config) (*client.Client, error) {
	cfg.URLs = []string{"http://" + c.profile.Region}
	cfg.Name = "region " + c.profile.Region
	cfg.HTTPClient = &http.Client{Transport: c}
	if cfg.Keys == nil && c.profile.Role == grant.Agent {
		cfg.Keys = func() []pci.Signer { return []pci.Signer{c.profile.Key} }
	}
	return client.New(cfg)
}

// RoundTrip sends a request to a voter, ignoring the host in the URL. If that voter fails, hangs, or has no leader, the
// next request goes to another voter. If no voter responds, the error is a [*NoVoterError].
//
// If the region rejects the key, RoundTrip returns a problem response that matches [wire.ErrAccessEnded]. Unlike an
// error, a response also reaches clients behind a proxy.
func (c *Conn) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Method != http.MethodGet {
		c.wrote.Store(true)
	}

	response, err := c.transport.RoundTrip(request)
	if request.Context().Err() == nil {
		c.responded.Store(err == nil)
	}

	if refusal := asRefusedError(err); refusal != nil {
		return c.accessEndedResponse(request, refusal), nil
	}
	return response, err
}

// IgnoresContextValues makes the connection a [client.SharedTransport].
func (*Conn) IgnoresContextValues() {}

// accessEndedResponse returns the problem response for a key without access. Its code makes a governor deny calls.
func (c *Conn) accessEndedResponse(request *http.Request, refusal *RefusedError) *http.Response {
	// This status makes a client try another voter first, because one that lags behind may be wrong.
	status := http.StatusServiceUnavailable
	if c.opts.FailFast && refusal.Revoked() {
		status = http.StatusForbidden
	}

	problem := wire.Problem{
		Type:   wire.TypeAccessEnded,
		Title:  http.StatusText(status),
		Status: status,
		Detail: refusal.Error(),
		Code:   new(pci.RejectRoleViolation),
	}
	if c.opts.Explain != nil {
		problem.Detail = c.opts.Explain(refusal)
	}

	body, _ := json.Marshal(problem) // it has only strings and numbers
	return &http.Response{
		StatusCode:    status,
		Header:        http.Header{"Content-Type": {wire.MediaProblem}},
		Body:          io.NopCloser(bytes.NewReader(body)),
		ContentLength: int64(len(body)),
		Request:       request,
	}
}

// Responsive reports whether a voter has responded to the last request.
func (c *Conn) Responsive() bool { return c.responded.Load() }

// DocumentVersion returns the latest federation document version reported by the voters. It is only a hint that a light
// client has something to verify. If an operator has written through the connection, DocumentVersion first queries the
// voters for changes.
func (c *Conn) DocumentVersion(ctx context.Context) int64 {
	if c.profile.Role == grant.Operator && c.wrote.Load() {
		c.finder.Refresh(ctx)
	}
	return c.finder.Document().Version
}

// Close saves the known voters and cancels all requests. It does not release the lease, which other processes with the
// same key may be using.
func (c *Conn) Close() error {
	c.stop()
	c.running.Wait()
	return c.closeHost()
}

// Leave is like [Conn.Close] but first releases the lease, which revokes the key's access. If the region does not
// respond within a few seconds, the lease expires within an hour.
func (c *Conn) Leave() error {
	// The renewals must end first, or they would join again.
	c.stop()
	c.running.Wait()

	if c.lease != nil {
		_ = c.lease.release(context.Background())
	}
	return c.closeHost()
}
