package pool

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// Peers connects a gateway to providers. The zero value is ready, and safe for concurrent use.
type Peers struct {
	mu    sync.Mutex
	hosts map[[32]byte]host.Host // by the agent's key
}

// TransportTo returns the transport to the provider at a multiaddr. A request needs a [Call] in its context. No header
// reaches the provider. A GET request only checks that the provider is reachable, and gets an empty object.
func (p *Peers) TransportTo(multiaddr string) http.RoundTripper { return transport{p, multiaddr} }

// Close ends all connections.
func (p *Peers) Close() (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, h := range p.hosts {
		err = errors.Join(err, h.Close())
	}
	clear(p.hosts)
	return err
}

func (p *Peers) hostFor(key *pci.PrivateKey) (host.Host, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if h := p.hosts[key.Public()]; h != nil {
		return h, nil
	}

	h, err := p2p.NewHost(p2p.Config{Key: key})
	if err != nil {
		return nil, err
	}
	if p.hosts == nil {
		p.hosts = map[[32]byte]host.Host{}
	}

	p.hosts[key.Public()] = h
	return h, nil
}

// Call is one request of an agent to a provider. It is not safe for concurrent use.
type Call struct {
	AgentID string
	Key     *pci.PrivateKey
	KeyFile string // for the commands that a refusal suggests
	Terms   Terms
	Wallet  *Wallet // needed if the terms have a payee

	hello    hello
	provider peer.ID
	request  []byte
	response []byte // as far as it was received; nil if the provider has not begun one
	receipt  []byte
	events   bool // the response is a stream of events
	declined bool // the call ended in a way that costs nothing
	tab      *tab // nil unless the wallet counts the call
}

type callKey struct{}

// WithCall returns the context of a request to a provider.
func WithCall(ctx context.Context, c *Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// CallOf returns the call in a context, or nil.
func CallOf(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}

// Responded reports whether the provider began a response, and so owes a receipt.
func (c *Call) Responded() bool { return c.response != nil }

// ErrNoReceipt means that a provider sent no receipt.
var ErrNoReceipt = errors.New("the provider sent no receipt")

// Finish settles a call, and must follow each request, after the response's body is closed. It returns the provider's
// receipt, if that is for this call and for the response that arrived, and charges no more than the terms allow. If
// weights is not "", the receipt must name that digest. The error matches [ErrNoReceipt] if there is none.
func (c *Call) Finish(model, weights string) ([]byte, error) {
	signed, err := c.verify(model, weights)
	if c.tab != nil {
		err = c.tab.settle(signed, err)
		c.tab = nil
	}
	if err != nil {
		return nil, err
	}
	return c.receipt, nil
}

// verify checks all of the receipt but its amounts.
func (c *Call) verify(model, weights string) (*receipt.Receipt, error) {
	if c.receipt == nil {
		return nil, ErrNoReceipt
	}

	r, err := receipt.Parse(c.receipt)
	if err == nil {
		err = r.CheckCovers(c.hello.Call, c.hello.API.Path(), c.request, c.response)
	}

	switch key, _ := p2p.NodeKey(c.provider); {
	case err != nil:
		return nil, err
	case r.Provider != fmt.Sprintf("%x", key[:]) || r.Consumer != c.AgentID:
		return nil, errors.New("the receipt is for a different provider or agent")
	case r.Model != model || r.Weights != cmp.Or(weights, r.Weights):
		return nil, errors.New("the model or weights in the receipt do not match models.yaml")
	}

	return r, nil
}

type transport struct {
	peers   *Peers
	address string
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}

	ctx := r.Context()
	to, err := p2p.ParseAddress(t.address)
	if err != nil {
		return nil, err
	}
	if r.Method == http.MethodGet {
		_, err := p2p.Probe(ctx, to.ID, []string{to.Addrs[0].String()})
		if err != nil {
			return nil, err
		}
		return reply{Status: http.StatusOK}.toHTTPResponse(io.NopCloser(strings.NewReader("{}"))), nil
	}

	c := CallOf(ctx)
	api, ok := dialect.APIOf(r.Method, r.URL.Path)
	if c == nil || !ok || r.Body == nil {
		return nil, errors.New("peers only accept inference requests from an agent")
	}

	c.hello = hello{c.AgentID, api, rand.Text(), c.Terms.Tariff}
	c.provider = to.ID
	if c.request, err = io.ReadAll(io.LimitReader(r.Body, requestBytesMax+1)); err != nil {
		return nil, err
	}
	if len(c.request) > requestBytesMax {
		return c.refusalResponse(refusef(http.StatusRequestEntityTooLarge,
			"requests to a shared model must be at most %d bytes", requestBytesMax)), nil
	}

	s, err := t.open(ctx, c.Key, to)
	if err != nil {
		return nil, fmt.Errorf("failed to connect to the provider: %w; "+
			"check that it is running `bizra models share` and that its port is open",
			err)
	}
	return c.sendRequest(ctx, s)
}

func (t transport) open(ctx context.Context, key *pci.PrivateKey, to peer.AddrInfo) (network.Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	h, err := t.peers.hostFor(key)
	if err == nil {
		err = p2p.Connect(ctx, h, to)
	}
	if err != nil {
		return nil, err
	}
	return h.NewStream(ctx, to.ID, Protocol)
}

// sendRequest sends the request, and returns when the response begins.
func (c *Call) sendRequest(ctx context.Context, s network.Stream) (*http.Response, error) {
	stop := context.AfterFunc(ctx, func() { _ = s.Reset() })
	got, err := c.negotiate(ctx, s)
	stop()
	if why, unpaid := errors.AsType[unpaidError](err); unpaid {
		got = *refusef(http.StatusPaymentRequired, "%s", why)
		err = nil
	}

	if err == nil && got.Status == http.StatusOK && got.Refusal == "" {
		b := &body{call: c, stream: s}
		b.stop = context.AfterFunc(ctx, b.cancel)
		c.response = []byte{}
		c.events = got.Events
		return got.toHTTPResponse(b), nil
	}

	c.declined = err == nil
	_ = s.Reset()
	switch err = p2p.StreamError(ctx, err); {
	case errors.Is(err, p2p.ErrBusy):
		busy := refusef(http.StatusTooManyRequests, "the provider is receiving too many requests: try again later")
		return c.refusalResponse(busy), nil
	case err != nil:
		return nil, fmt.Errorf("request to the provider failed: %w", err)
	case got.Status < http.StatusBadRequest || got.Status > 599:
		return nil, fmt.Errorf("the provider returned status %d", got.Status)
	}

	return c.refusalResponse(&got), nil
}

// negotiate sends the hello, the request and any payments. It returns the reply that begins or refuses the response.
func (c *Call) negotiate(ctx context.Context, stream network.Stream) (reply, error) {
	const stepWait, modelWait = 3 * stepTimeout, TimeMax + stepTimeout

	got, err := exchangeMessage(stream, c.hello, stepWait)
	if err != nil || got.Status != http.StatusContinue {
		return got, err
	}
	if err := c.openTab(); err != nil {
		return reply{}, err
	}

	got, err = exchangeMessage(stream, c.request, modelWait)
	if err != nil || !got.demandsPayment() {
		return got, err
	}
	if c.tab == nil {
		return reply{}, unpaidError("the provider charges credits, but its backend in models.yaml has no pay_to")
	}

	got, err = c.tab.pay(ctx, func(shown payment) (reply, error) { return exchangeMessage(stream, shown, stepWait) })
	if err != nil {
		return reply{}, fmt.Errorf("failed to pay for the request: %w", err)
	}
	if got.Status != http.StatusContinue {
		return got, nil
	}
	return exchangeMessage(stream, nil, modelWait)
}

// exchangeMessage sends a message, unless it is nil, and waits for the next reply.
func exchangeMessage(s network.Stream, message any, wait time.Duration) (got reply, err error) {
	_ = s.SetDeadline(time.Now().Add(wait))
	if message != nil {
		err = p2p.WriteMessage(s, requestBytesMax+frameOverhead, message)
	}
	if err == nil {
		err = p2p.ReadMessage(s, replyBytesMax, &got)
	}
	return got, err
}

// refusalResponse returns a refusal as an error of the call's API.
func (c *Call) refusalResponse(r *reply) *http.Response {
	message := strings.ReplaceAll(r.Refusal, keyFileMark, format.Shell(c.KeyFile))
	data := dialect.ErrorJSON(c.hello.API, r.Status, message)
	return reply{Status: r.Status}.toHTTPResponse(io.NopCloser(bytes.NewReader(data)))
}

func (r reply) toHTTPResponse(body io.ReadCloser) *http.Response {
	media := "application/json"
	if r.Events {
		media = "text/event-stream"
	}
	return &http.Response{
		StatusCode: r.Status, Status: fmt.Sprint(r.Status, " ", http.StatusText(r.Status)),
		Header: http.Header{"Content-Type": {media}}, Body: body, ContentLength: -1,
	}
}

// body reads the parts of a response.
type body struct {
	call   *Call
	stream network.Stream
	stop   func() bool // ends the watch on the request's context
	once   sync.Once
	unread []byte
	err    error // io.EOF after the last part
}

func (b *body) Read(buf []byte) (int, error) {
	for len(b.unread) == 0 && b.err == nil {
		var next part
		err := p2p.ReadMessage(b.stream, receipt.BytesMax+frameOverhead, &next)
		switch {
		case err != nil:
			//nolint:errorlint // it must not match io.EOF
			b.err = fmt.Errorf("the provider's response was interrupted: %v", err)
		case len(b.call.response)+len(next.Data) > responseBytesMax, len(next.Data) == 0 && !next.End:
			b.err = fmt.Errorf("the provider sent an empty chunk or more than %d bytes", responseBytesMax)
		case next.End && next.Broken:
			b.err = errors.New("the provider ended the response early")
			b.call.receipt = next.Receipt
		case next.End:
			b.err = io.EOF
			b.call.receipt = next.Receipt
		default:
			b.unread = next.Data
			b.call.response = append(b.call.response, next.Data...)
		}
	}

	if len(b.unread) == 0 {
		return 0, b.err
	}

	n := copy(buf, b.unread)
	b.unread = b.unread[n:]
	return n, nil
}

// cancel stops the model, but still waits for the receipt: many clients hang up as soon as they have the response's
// last event.
func (b *body) cancel() {
	b.once.Do(func() {
		_ = b.stream.SetDeadline(time.Now().Add(2 * stepTimeout))
		_ = b.stream.CloseWrite()
	})
}

func (b *body) Close() error {
	b.stop()
	b.cancel()
	_, _ = io.Copy(io.Discard, b) // an error leaves the call without a receipt
	return b.stream.Reset()
}
