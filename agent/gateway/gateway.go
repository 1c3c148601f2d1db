package gateway

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/semaphore"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/pool"
	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/pci"
)

// The gateway's own headers.
const (
	HeaderToken   = "Bizra-Token"   // the client's token, if its API key is a credential of its own
	HeaderSession = "Bizra-Session" // the client's name of its conversation
	HeaderContext = "Bizra-Context" // facts of the application for conditions, as a JSON object
	HeaderBackend = "Bizra-Backend" // the backend for a request that names no model
	HeaderProof   = "Bizra-Proof"   // the id of the response's record
)

// Limits. There is none on the wait for a backend: only the client ends it.
const (
	connectionsMax  = 1024
	requestsMax     = 256
	headerBytesMax  = 64 << 10
	sessionBytesMax = 128
	bodyBytesMax    = 32 << 20  // decoded
	bodiesBytesMax  = 256 << 20 // of all requests; further ones wait
	headerTimeout   = 10 * time.Second
	uploadTimeout   = time.Minute
	// writeTimeout is for each part of a response. A refusal leaves only after the rest of the request.
	writeTimeout = 2 * uploadTimeout

	// One token leaves a quarter to the others.
	tokenRequestsMax = requestsMax * 3 / 4
	tokenBytesMax    = bodiesBytesMax * 3 / 4
)

const pathModels = "/v1/models"

type gateway struct {
	home     *homedir.Home
	governor *govern.Governor
	meter    *modelcall.Meter
	registry *models.Registry
	peers    *pool.Peers
	wallet   *pool.Wallet
	sessions sessions
	hidden   hiddenCalls
	learned  lru.Cache[textKey, struct{}] // see [gateway.reportNewTexts]
	quota                                 // of all clients
	clients  sync.Map                     // a *clientState for each token that was used, by its path
}

// clientState is what the gateway remembers about a token.
type clientState struct {
	quota quota
	items ownItems
}

// quota limits the requests under way.
type quota struct {
	requests *semaphore.Weighted
	bodies   *semaphore.Weighted // in bytes
}

func newQuota(requests, bytes int64) quota {
	return quota{semaphore.NewWeighted(requests), semaphore.NewWeighted(bytes)}
}

func newGateway(home *homedir.Home, governor *govern.Governor) *gateway {
	peers := &pool.Peers{}
	learned := lru.New[textKey, struct{}](learnedMax)
	return &gateway{
		home:     home,
		governor: governor,
		meter:    modelcall.NewMeter(home, governor),
		peers:    peers,
		wallet:   newWallet(home),
		quota:    newQuota(requestsMax, bodiesBytesMax),
		sessions: newSessions(),
		learned:  learned,
		registry: models.New(models.Options{Dir: home.Dir, Config: home.Models, Peer: peers.TransportTo}),
	}
}

// exchange is one request of a client, and its response.
type exchange struct {
	operation
	*clientState

	w       http.ResponseWriter
	r       *http.Request
	token   *Token
	session string
	facts   pci.Value // see [policy.Call.Context]
	request *dialect.Request
	started bool // a withheld response has begun the stream, so an error must be an event

	reporting sync.WaitGroup // see [gateway.reportResults]
	learn     func() error   // calls [gateway.reportNewTexts] once
}

// timedWriter gives up on a client that does not read. Its response would otherwise stay unrecorded, and keep its place
// forever.
type timedWriter struct{ http.ResponseWriter }

func (w timedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w timedWriter) Write(p []byte) (int, error) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)) // the write fails too
	return w.ResponseWriter.Write(p)
}

// refuse responds with an error in the format of the client's API.
func (x *exchange) refuse(status int, format string, args ...any) {
	if x.started {
		dialect.WriteErrorEvent(x.w, x.api, "bizra: "+fmt.Sprintf(format, args...))
		return
	}
	if status < http.StatusInternalServerError && status != http.StatusTooManyRequests {
		x.w.Header().Set("X-Should-Retry", "false")
	}
	dialect.WriteError(x.w, x.api, status, "bizra: "+fmt.Sprintf(format, args...))
}

// ServeHTTP checks who asks and for what.
func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	asked, known := operationOf(r)
	presented := cmp.Or(r.Header.Get(HeaderToken), r.Header.Get("X-Api-Key"))
	if !strings.HasPrefix(presented, tokenPrefix) {
		presented = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	}

	ex := &exchange{w: timedWriter{w}, r: r, operation: asked, token: readToken(g.home.Dir, digestOf(presented))}

	// net/http clears this deadline at the end of the body.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(uploadTimeout))
	if ex.token == nil {
		w.Header().Set("Connection", "close")
	} else {
		defer io.Copy(io.Discard, r.Body) //nolint:errcheck // a client that is still sending would see a reset in place of the error
	}

	// No page is served here, so every origin is foreign.
	host := (&url.URL{Host: r.Host}).Hostname()
	isLocal := host == "127.0.0.1" || host == "localhost"
	if !isLocal || r.Header["Origin"] != nil {
		ex.refuse(http.StatusForbidden, "the gateway only accepts requests addressed to 127.0.0.1 or localhost, "+
			"and rejects requests from web pages")
		return
	}

	if ex.token == nil {
		ex.refuse(http.StatusUnauthorized, "the token is missing or revoked: "+
			"run `bizra access token --role models --name AGENT`, "+
			"then send the token as the API key or in the %s header", HeaderToken)
		return
	}

	own, _ := g.clients.LoadOrStore(ex.token.path, &clientState{
		quota: newQuota(tokenRequestsMax, tokenBytesMax),
		items: ownItems{path: ex.token.itemsPath()},
	})
	ex.clientState, _ = own.(*clientState)
	if !ex.acquireQuota(ex.quota) {
		return
	}
	defer ex.quota.requests.Release(1)

	if !ex.acquireQuota(g.quota) {
		return
	}
	defer g.requests.Release(1)

	ex.session = cmp.Or(ex.sessionName(), ex.token.ID+"-"+time.Now().UTC().Format(time.DateOnly))
	switch {
	case r.Header.Get("Upgrade") == "websocket":
		// With this status, Codex changes to HTTP at once.
		ex.refuse(http.StatusUpgradeRequired, "the gateway does not support WebSockets: use HTTP")
	case r.Method == http.MethodGet && r.URL.Path == pathModels:
		g.listModels(ex)
	case r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, pathModels+"/"):
		g.showModel(ex, strings.TrimPrefix(r.URL.Path, pathModels+"/"))
	case !known:
		ex.refuse(http.StatusNotFound, "unsupported method or path: the gateway accepts POST on "+
			"/v1/chat/completions, /v1/responses, /v1/embeddings and /v1/messages; "+
			"see docs/reference/models.md for the other routes")
	case hasSecretInURL(r.URL, presented):
		ex.refuse(http.StatusBadRequest, "the path or query contains a secret that would be sent to the backend: "+
			"remove it")
	case !isValidSession(ex.session, presented):
		ex.refuse(http.StatusBadRequest, "invalid session name: must be at most %d printable ASCII characters and "+
			"must not contain a token", sessionBytesMax)
	case !ex.readContext():
		ex.refuse(http.StatusBadRequest, "invalid %s header: must be a single JSON object of at most %d bytes",
			HeaderContext, policy.ContextBytesMax)
	default:
		g.receiveBody(ex)
	}
}

// readContext reads [HeaderContext], and reports whether it is missing or valid.
func (x *exchange) readContext() bool {
	given := x.r.Header.Values(HeaderContext)
	if len(given) == 0 {
		return true
	}

	x.facts, _ = policy.ParseInput([]byte(given[0])) // null after an error
	return len(given) == 1 && x.facts.Kind() == pci.ObjectKind && len(given[0]) <= policy.ContextBytesMax
}

// isValidSession reports whether the name of a session is short and printable, and does not contain the token.
func isValidSession(name, token string) bool {
	unprintable := func(c rune) bool { return c < ' ' || c > '~' }
	return len(name) <= sessionBytesMax && !strings.Contains(name, token) && !strings.ContainsFunc(name, unprintable)
}

// acquireQuota takes the place of a request in a quota, or refuses the request.
func (x *exchange) acquireQuota(q quota) bool {
	free := q.requests.TryAcquire(1)
	if !free {
		x.w.Header().Set("Retry-After", "1")
		x.refuse(http.StatusTooManyRequests, "too many concurrent requests: the limit is %d in total and %d per token",
			requestsMax, tokenRequestsMax)
	}
	return free
}

// receiveBody reads the body of a request, and keeps its share of the memory until the response is recorded.
func (g *gateway) receiveBody(ex *exchange) {
	// A body that is compressed or of unknown length reserves the maximum, and returns the rest after the read.
	size := int64(0)
	share := int64(bodyBytesMax)
	if ex.r.ContentLength >= 0 && ex.r.Header.Get("Content-Encoding") == "" {
		size = min(ex.r.ContentLength, share)
		share = size
	}

	err := ex.quota.bodies.Acquire(ex.r.Context(), share)
	if err == nil {
		if err = g.bodies.Acquire(ex.r.Context(), share); err != nil {
			ex.quota.bodies.Release(share)
		}
	}
	if err != nil {
		ex.refuse(http.StatusServiceUnavailable, "the gateway is shutting down")
		return
	}

	release := func(n int64) {
		g.bodies.Release(n)
		ex.quota.bodies.Release(n)
	}

	// The wait for memory does not count against the upload.
	_ = http.NewResponseController(ex.w).SetReadDeadline(time.Now().Add(uploadTimeout))
	body, err := readBody(ex.r.Header, ex.r.Body, size)
	_ = http.NewResponseController(ex.w).SetReadDeadline(time.Time{})

	used := min(int64(len(body)), share)
	release(share - used)
	defer release(used)

	if err == nil {
		ex.request, err = ex.readRequest(body)
	}
	if err != nil {
		// ServeHTTP discards the rest of the body, which needs a deadline too.
		_ = http.NewResponseController(ex.w).SetReadDeadline(time.Now().Add(uploadTimeout))
	}

	switch {
	case errors.Is(err, errTooLarge):
		ex.refuse(http.StatusRequestEntityTooLarge, "%v", err)
	case err != nil:
		ex.refuse(http.StatusBadRequest, "%v", err)
	case !ex.token.SharedStorage && ex.usesStorage(ex.request, ex.items.has):
		ex.refuse(http.StatusForbidden, "the request refers to files, responses or conversations stored on a "+
			"backend, which are shared by all tokens: send the content inline, "+
			"or use a token created with --shared-storage")
	default:
		// The connection is busy only now, so that no stranger and no unfinished request keeps one from others.
		netutil.MarkBusy(ex.r)
		g.serveWithHiddenDenials(ex)
	}
}

var errTooLarge = fmt.Errorf("the request exceeds the limit of %d MiB, before or after decompression", bodyBytesMax>>20)

// readBody returns the decoded body of a request. size is a hint.
func readBody(h http.Header, body io.Reader, size int64) ([]byte, error) {
	plain, err := decode(h, body)
	if err != nil {
		return nil, err
	}
	defer plain.Close()

	b := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if _, err := b.ReadFrom(io.LimitReader(plain, bodyBytesMax+1)); err != nil {
		return nil, fmt.Errorf("failed to read the request: %w", err)
	}
	if b.Len() > bodyBytesMax {
		return nil, errTooLarge
	}
	return b.Bytes(), nil
}

// decode removes the Content-Encoding of a body. Closing the result does not close the body.
func decode(h http.Header, body io.Reader) (io.ReadCloser, error) {
	switch strings.ToLower(strings.Join(h.Values("Content-Encoding"), ",")) {
	case "", "identity":
		return io.NopCloser(body), nil
	case "gzip":
		return gzip.NewReader(body)
	case "zstd":
		d, err := zstd.NewReader(body, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(bodyBytesMax))
		if err != nil {
			return nil, err
		}
		return d.IOReadCloser(), nil
	}
	return nil, errors.New("unsupported Content-Encoding: must be gzip, zstd or none")
}

// listModels responds with the names that a client can ask for.
func (g *gateway) listModels(x *exchange) {
	names, err := g.registry.Names(x.r.Context())
	if err != nil {
		x.refuse(http.StatusServiceUnavailable, "%v", err)
		return
	}

	list := []map[string]any{}
	for _, name := range names {
		list = append(list, describeModel(name))
	}

	x.w.Header().Set("Content-Type", "application/json")
	page := map[string]any{"object": "list", "data": list, "has_more": false}
	_ = json.NewEncoder(x.w).Encode(page) // the client may be gone
}

// showModel reports whether a client can ask for a name.
func (g *gateway) showModel(x *exchange, name string) {
	if _, err := g.registry.Route(x.r.Context(), "", name); err != nil {
		x.refuseRoute(err)
		return
	}

	x.w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(x.w).Encode(describeModel(name)) // the client may be gone
}

// describeModel returns a model in a form that both OpenAI's and Anthropic's clients read.
func describeModel(name string) map[string]any {
	return map[string]any{
		"id":           name,
		"object":       "model",
		"type":         "model",
		"display_name": name,
		"owned_by":     "bizra",
		"created":      0,
		"created_at":   time.Unix(0, 0).UTC(),
	}
}
