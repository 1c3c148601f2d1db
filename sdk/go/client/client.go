package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"mime"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	responseBytesMax  = wire.BatchLinesMax*(16<<10) + 64<<10 // largest response that a client reads
	preallocBytesMax  = 1 << 20                              // largest buffer preallocated from Content-Length
	problemTextMaxLen = 240
	problemBytesMax   = 64 << 10 // largest error body read in place of an event stream
)

// Config configures a [Client]. Only URLs is required.
type Config struct {
	// URLs are the addresses of nodes of one region, in order of preference, such as http://127.0.0.1:8420 or
	// unix:///home/ada/.bizra/node.sock. If a node does not respond, the client tries the next one.
	URLs []string
	// Name, such as "region eu", replaces the URLs in error messages. Set it if HTTPClient ignores the URLs and they
	// are only placeholders.
	Name string
	// HTTPClient sends all requests except those to Unix sockets. The default client has connection timeouts. Redirects
	// are never followed. With your own kind of transport, such as one for tracing, each proof is sent as a separate
	// request with the caller's context, unless it is a [SharedTransport].
	HTTPClient *http.Client
	// RetriesMax is the maximum number of retries per request. Zero means 8; a negative value disables retries.
	RetriesMax int
	// RetryFor limits how long after the first attempt a retry may start. Unlike a deadline, it does not cancel an
	// attempt that is making progress on a slow link. Zero means no limit.
	RetryFor time.Duration
	// BackoffMin and BackoffMax bound the delay before a retry. The delay doubles each time, with up to 50% jitter. The
	// defaults are 100 ms and 5 s.
	BackoffMin, BackoffMax time.Duration
	// RetryAfterMax is the longest Retry-After delay that the client honors. If a node requests a longer delay, the
	// request fails. The default is 15 s.
	RetryAfterMax time.Duration
	// AttemptTimeout is the timeout for each attempt. It is extended for large requests and responses to allow a rate
	// of 128 kbit/s. The default is 30 s.
	AttemptTimeout time.Duration
	// OnPause, if non-nil, is called before each retry delay with its cause and duration. It must not block.
	OnPause func(why error, pause time.Duration)
	// Stale allows a node to serve reads from its local state without contacting the leader. Stale reads are faster and
	// work without a leader, but may be out of date.
	Stale bool
	// WaitAttested makes each submission wait up to 5 s for attestation, which is faster than a separate
	// [Client.Await]. Check the receipt's Finality, and call Await if it is not [outcome.FinalityAttested] yet.
	WaitAttested bool
	// UserAgent is the User-Agent header. The default is bizra-go.
	UserAgent string
	// Token is the access token sent with every request that has no reader token. Nodes that use access tokens require
	// one for most requests.
	Token string
	// Generation is the [Client.Generation] saved with a ledger position. If empty, positions are assumed to belong to
	// the generation of the first response.
	Generation string
	// Keys, if non-nil, returns your agents' keys. If a node denies access to a bundle, the client tries each key in
	// turn to prove that it signed the entry.
	Keys func() []pci.Signer
}

// withDefaults returns a copy of c with defaults in place of zero values.
func (c Config) withDefaults() Config {
	c.BackoffMin = cmp.Or(c.BackoffMin, 100*time.Millisecond)
	c.BackoffMax = cmp.Or(c.BackoffMax, 5*time.Second)
	c.RetryAfterMax = cmp.Or(c.RetryAfterMax, 15*time.Second)
	c.AttemptTimeout = cmp.Or(c.AttemptTimeout, 30*time.Second)
	c.RetriesMax = max(cmp.Or(c.RetriesMax, 8), 0)
	c.UserAgent = cmp.Or(c.UserAgent, "bizra-go")

	// A pasted value often has white space around it.
	c.Token = strings.TrimSpace(c.Token)
	c.URLs = slices.Clone(c.URLs)
	for i, address := range c.URLs {
		c.URLs[i] = strings.TrimSpace(address)
	}

	if c.OnPause == nil {
		c.OnPause = func(error, time.Duration) {}
	}
	return c
}

// describeNodes returns [Config.Name], or else the URLs, for use in an error.
func (c Config) describeNodes() string { return cmp.Or(c.Name, strings.Join(c.URLs, ", ")) }

// socketPath returns the path in unix:///PATH. It is not escaped, so it may have any character.
func socketPath(node string) (path string, isSocket bool) {
	path, isSocket = strings.CutPrefix(node, "unix://")
	return path, isSocket && len(path) > 1 && path[0] == '/'
}

// isHTTPNode reports whether a URL names an HTTP server, and has no user, query or fragment.
func isHTTPNode(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}

// validate checks the URLs and durations. Call it after withDefaults.
func (c Config) validate() error {
	if len(c.URLs) == 0 {
		return errors.New("client: URLs is empty: specify at least one node, such as http://127.0.0.1:8420")
	}

	for _, raw := range c.URLs {
		_, isSocket := socketPath(raw)
		if u, err := url.Parse(raw); !isSocket && (err != nil || !isHTTPNode(u)) {
			// Keep a password out of the error.
			if err == nil {
				raw = u.Redacted()
			}
			return fmt.Errorf("client: invalid URL %q: must be http://HOST:PORT or unix:///path/to/socket, "+
				"with no user info, query, or fragment", raw)
		}
	}

	if c.BackoffMin < 0 || c.BackoffMax < c.BackoffMin || c.RetryAfterMax < 0 || c.AttemptTimeout < 0 {
		return fmt.Errorf("client: BackoffMin %v, BackoffMax %v, RetryAfterMax %v, AttemptTimeout %v: "+
			"durations must not be negative, and BackoffMax must be at least BackoffMin",
			c.BackoffMin, c.BackoffMax, c.RetryAfterMax, c.AttemptTimeout)
	}
	return nil
}

// Client sends requests to the nodes of one region. It is safe for concurrent use.
type Client struct {
	cfg         Config
	nodes       []endpoint
	preferred   atomic.Uint32 // index of the node to try first
	generations generationTracker
	lastContext atomic.Pointer[Context] // of [Client.signingContext]; never one without the constitution

	mu         sync.Mutex // guards coalescers
	coalescers map[*endpoint]*coalescer
}

// endpoint has the address of one node and an HTTP client that reaches it.
type endpoint struct {
	base string // prefix of request URLs
	http http.Client
}

// socketBase is the base of every Unix socket. A URL's host cannot contain a path, so the endpoint's transport has the
// path.
const socketBase = "http://socket.invalid"

// New returns a client for the given configuration. It does not open any connections.
func New(cfg Config) (*Client, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	c := &Client{cfg: cfg, generations: generationTracker{positions: cfg.Generation}}
	for _, u := range cfg.URLs {
		c.nodes = append(c.nodes, cfg.newEndpoint(u))
	}
	return c, nil
}

// newEndpoint returns the endpoint for a node's URL. A Unix socket always gets its own transport, without a proxy. Any
// other URL uses [Config.HTTPClient] if that is set. Redirects are never followed.
func (c Config) newEndpoint(node string) endpoint {
	dialer := net.Dialer{Timeout: 5 * time.Second}
	t := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         dialer.DialContext,
		TLSHandshakeTimeout: 5 * time.Second,
		MaxIdleConnsPerHost: 16,
		WriteBufferSize:     64 << 10,         // a shared request in one write
		IdleConnTimeout:     30 * time.Second, // below the node's, so the node never closes one in use
	}

	e := endpoint{strings.TrimRight(node, "/"), http.Client{Transport: t}}
	if path, isSocket := socketPath(node); isSocket {
		e.base = socketBase
		t.Proxy = nil
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return netutil.WithSocketPath(path, func(short string) (net.Conn, error) {
				return dialer.DialContext(ctx, "unix", short)
			})
		}
	} else if c.HTTPClient != nil {
		e.http = *c.HTTPClient
	}

	e.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return e
}

// WithToken returns a client that shares c's connections but sends a different token. If token is empty, it returns c.
func (c *Client) WithToken(token string) *Client {
	if token == "" {
		return c
	}
	other := &Client{cfg: c.cfg, nodes: c.nodes, generations: generationTracker{positions: c.Generation()}}
	other.cfg.Token = token
	other.preferred.Store(c.preferred.Load())
	return other
}

// Close closes idle connections.
func (c *Client) Close() {
	for i := range c.nodes {
		c.nodes[i].http.CloseIdleConnections()
	}
}

// currentNode returns the node to try first. Call skip if it fails, so that later requests go to the next node. If
// concurrent requests skip the same node, the client advances only once.
func (c *Client) currentNode() (node *endpoint, skip func()) {
	index := c.preferred.Load()
	next := (index + 1) % uint32(len(c.nodes)) //nolint:gosec // nobody lists 2^32 nodes
	return &c.nodes[index], func() { c.preferred.CompareAndSwap(index, next) }
}

// backoff returns the exponential delay, with jitter, after the given number of earlier retries.
func (c *Client) backoff(retries int) time.Duration {
	limit := periodic.Backoff(c.cfg.BackoffMin, c.cfg.BackoffMax, retries+1)
	return limit/2 + rand.N(limit/2+1) //nolint:gosec // jitter is no secret
}

// request describes an HTTP request, independently of the node that receives it.
type request struct {
	method      string // "" means GET
	path        string
	query       url.Values
	contentType string
	accept      string
	body        []byte
	token       string // reader token; may be ""
	bytesMax    int64  // limit for the response; 0 means responseBytesMax
	isTile      bool
	prefer      string // value of the header Prefer
	canShare    bool   // the body is one proof, which may share a request with other calls

	// onLine asks for independent lines. If the node agrees, it gets each result when it arrives, and the response has
	// no body.
	onLine func(header http.Header, index int, result []byte)
}

// response is an HTTP response whose body has been read.
type response struct {
	status int
	header http.Header
	body   []byte

	decoded wire.ProofResult // caches the receipt in body, or holds the caller's line of a shared request
	isLine  bool             // of a shared request
}

// do sends a request until it gets a final response, which may have an error status. After a network error or a
// temporary problem it tries the next node, and it backs off once all nodes have failed. It returns an error if it runs
// out of retries or time.
func (c *Client) do(ctx context.Context, req request) (*response, error) {
	req.method = cmp.Or(req.method, http.MethodGet)
	start := time.Now()
	for attempts := 1; ; attempts++ {
		node, skip := c.currentNode()

		var resp *response
		var failure error
		if req.canShare {
			resp, failure = c.coalescerFor(node).attempt(ctx, req)

			// Another call's proof may have caused a failure, so the retry is sent separately. The exception is status
			// 429, because an overloaded node should not get more requests than before.
			req.canShare = failure == nil && resp.status == http.StatusTooManyRequests
		} else {
			resp, failure = c.attempt(ctx, node, req)
		}

		var retryAfter time.Duration
		retriesMax := c.cfg.RetriesMax
		if failure == nil {
			p := resp.problem()

			// A receipt is a decision, so it is final even if its HTTP status is temporary.
			if p == nil || !p.Temporary() || resp.receipt() != nil {
				return resp, nil
			}
			failure = p
			retryAfter = wire.RetryAfter(resp.header.Get("Retry-After"), time.Now())

			// A node that cannot read its archive or its attachments needs an operator, and a read replica never gets
			// attachments. So only the other nodes are worth a try.
			if p.FirstEntry > 0 || p.Type == wire.TypeNoAttachments || p.Type == wire.TypeAttachmentsDamaged {
				retriesMax = min(retriesMax, len(c.nodes)-1)
			}
		}

		if ctx.Err() == nil {
			skip()
			pause := c.retryDelay(attempts, retryAfter)
			isLate := c.cfg.RetryFor > 0 && time.Since(start)+pause >= c.cfg.RetryFor
			if attempts > retriesMax || retryAfter > c.cfg.RetryAfterMax || isLate {
				return nil, fmt.Errorf("%s %s at %s: no decision after %s: %w",
					req.method, req.path, c.cfg.describeNodes(), format.Count(attempts, "attempt", "attempts"), failure)
			}
			c.sleepBeforeRetry(ctx, pause, failure)
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%s %s: gave up after attempt %d: %w (last response: %w)",
				req.method, req.path, attempts, context.Cause(ctx), failure)
		}
	}
}

// retryDelay returns the delay before the next attempt. It is 0 until every node has been tried in this round. Then it
// is the backoff or the last node's Retry-After, whichever is longer.
func (c *Client) retryDelay(attempts int, retryAfter time.Duration) time.Duration {
	if attempts%len(c.nodes) != 0 {
		return 0
	}

	rounds := attempts / len(c.nodes)
	return max(retryAfter, c.backoff(rounds-1))
}

// sleepBeforeRetry calls [Config.OnPause] and sleeps for delay, or until ctx is done. It does nothing if delay is 0.
func (c *Client) sleepBeforeRetry(ctx context.Context, delay time.Duration, cause error) {
	if delay > 0 {
		c.cfg.OnPause(cause, delay)
		_ = periodic.Sleep(ctx, delay) // the caller checks the context
	}
}

// send sends a request to a node. The caller closes the body of the response.
func (c *Client) send(ctx context.Context, node *endpoint, r request) (*http.Response, error) {
	target := node.base + r.path
	if len(r.query) > 0 {
		target += "?" + r.query.Encode()
	}

	req, err := http.NewRequestWithContext(ctx, r.method, target, bytes.NewReader(r.body))
	if err != nil {
		return nil, fmt.Errorf("create request: %w", err)
	}

	req.Header.Set("User-Agent", c.cfg.UserAgent)
	if r.contentType != "" {
		req.Header.Set("Content-Type", r.contentType)
	}
	if r.prefer != "" {
		req.Header.Set(wire.HeaderPrefer, r.prefer)
	}
	if r.onLine != nil {
		req.Header.Add(wire.HeaderPrefer, wire.PreferIndependent)
	}
	if r.accept != "" {
		req.Header.Set("Accept", r.accept)
	}
	if token := cmp.Or(r.token, c.cfg.Token); token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}

	res, err := node.http.Do(req)

	// Keep placeholder URLs out of errors.
	urlErr, isURLError := errors.AsType[*url.Error](err)
	switch {
	case isURLError && node.base == socketBase:
		err = urlErr.Err // the inner error names the socket's path
	case isURLError && c.cfg.Name != "":
		urlErr.URL = req.URL.Path
	}
	return res, err
}

// attempt sends a request to one node, without retries, and reads the whole response. An HTTP error status is returned
// as a response, not as an error.
func (c *Client) attempt(parent context.Context, node *endpoint, r request) (*response, error) {
	ctx, cancel := progress.WithTimeout(parent, c.cfg.AttemptTimeout)
	defer cancel()

	ctx.Sending(len(r.body))
	res, err := c.send(ctx, node, r)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()

	limit := cmp.Or(r.bytesMax, responseBytesMax)
	if r.onLine != nil && hasIndependentLines(res.Header) {
		err := readIndependentLines(io.LimitReader(ctx.Reader(res.Body), limit), res.Header, r.onLine)
		return &response{status: res.StatusCode, header: res.Header}, err
	}

	prealloc := min(max(res.ContentLength, 0), preallocBytesMax)
	body := bytes.NewBuffer(make([]byte, 0, prealloc+bytes.MinRead))
	_, err = body.ReadFrom(io.LimitReader(ctx.Reader(res.Body), limit+1))
	text := body.Bytes()
	if err != nil {
		return nil, fmt.Errorf("read response from %s: %w", node.base, err)
	}
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("response from %s exceeds the limit of %d bytes", node.base, limit)
	}
	return &response{status: res.StatusCode, header: res.Header, body: text}, nil
}

// mediaType returns the response's Content-Type without parameters.
func (r *response) mediaType() string {
	m, _, _ := mime.ParseMediaType(r.header.Get("Content-Type")) // "" if the type is not valid
	return m
}

// checkMediaType returns the response's problem if it has one, or an error if its media type is not media. If media is
// "", every type is accepted.
func (r *response) checkMediaType(media string) error {
	if p := r.problem(); p != nil {
		return p
	}
	if media != "" && r.mediaType() != media {
		return fmt.Errorf("unexpected content type %q, expected %s: is this the address of a bizra node?",
			r.header.Get("Content-Type"), media)
	}
	return nil
}

// receipt decodes and caches the receipt in the response. It returns nil if there is none.
func (r *response) receipt() *outcome.Receipt {
	if r.decoded.Receipt != nil || r.mediaType() != wire.MediaJSON {
		return r.decoded.Receipt
	}

	var result wire.ProofResult
	if result.UnmarshalJSON(r.body) == nil {
		r.decoded.Receipt = result.Receipt
	}
	return r.decoded.Receipt
}

// problem returns the error that the response reports, or nil for a success. If an error response is not a problem
// document, as with a proxy's, it builds one from the status and the start of the body.
func (r *response) problem() *wire.Problem {
	// A shared request can succeed although the caller's own line is a problem.
	if r.status >= 200 && r.status < 300 {
		return r.decoded.Problem
	}
	if r.mediaType() == wire.MediaProblem {
		var p wire.Problem
		if err := json.Unmarshal(r.body, &p); err == nil {
			p.Status = r.status
			return &p
		}
	}

	excerpt := string(r.body[:min(len(r.body), problemTextMaxLen)])
	detail := strings.ToValidUTF8(strings.Join(strings.Fields(excerpt), " "), "\ufffd")
	if r.status >= 300 && r.status < 400 {
		location := r.header.Get("Location")
		detail = "unexpected redirect to " + location + ": use the node's direct URL"
	}
	return &wire.Problem{Type: "about:blank", Title: http.StatusText(r.status), Status: r.status, Detail: detail}
}

// escape escapes a URL path segment. It also escapes "." and "..", which a server would resolve as relative paths.
func escape(segment string) string {
	if segment == "." || segment == ".." {
		return strings.ReplaceAll(segment, ".", "%2E")
	}
	return url.PathEscape(segment)
}
