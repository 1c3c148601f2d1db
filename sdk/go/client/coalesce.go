package client

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Concurrent calls of [Client.Submit] share a request, because a request costs more than several proofs in it. They
// share only one attempt. Each call keeps its own retries and pauses in [Client.do].

const (
	sharedCallsMax     = 64
	sharedBytesMax     = 63 << 10 // a node never refuses a body of this size for lack of memory
	sharedLineBytesMax = 16 << 10 // a longer proof would delay the others

	// A call waits for others for half of the last round trip, within these limits.
	gatherMin = time.Millisecond
	gatherMax = 20 * time.Millisecond
)

// errSendSeparately means that a call must send its own request to get its response.
var errSendSeparately = errors.New("the proof must be sent in a separate request")

// coalescer combines one client's concurrent submissions to one node into shared requests.
type coalescer struct {
	client *Client
	node   *endpoint

	mu        sync.Mutex // guards the fields below
	active    int        // number of calls that are in attempt
	expected  int        // recent peak of active; a request with this many calls is sent at once
	roundTrip time.Duration
	gathering *sharedRequest // the request that new calls join; may be nil
}

// sharedRequest is one request for several calls. coalescer.mu guards the fields above done.
type sharedRequest struct {
	calls  []*sharedCall // those that still wait
	bytes  int
	timer  *time.Timer
	cancel context.CancelFunc // nil until the request is sent

	done     chan struct{} // closed when the fields below, and the results of the calls, are set
	response *response
	err      error
}

// sharedCall is one caller's part of a shared request.
type sharedCall struct {
	request *sharedRequest
	proof   []byte // belongs to the caller, so it is read only while the call waits
	result  []byte // its line of the response, or nil
}

// coalescerFor returns the coalescer for a node, which it creates on first use. Clients with different tokens share
// their nodes, but not their coalescers.
func (c *Client) coalescerFor(node *endpoint) *coalescer {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.coalescers == nil {
		c.coalescers = map[*endpoint]*coalescer{}
	}
	if c.coalescers[node] == nil {
		c.coalescers[node] = &coalescer{client: c, node: node}
	}
	return c.coalescers[node]
}

// needsContext reports whether a request may depend on the values in its caller's context. A custom transport may read
// a trace or a credential from it, and one request cannot carry those of several callers.
func (e *endpoint) needsContext(ctx context.Context) bool {
	transport := e.http.Transport
	if transport == nil {
		transport = http.DefaultTransport
	}

	_, standard := transport.(*http.Transport)
	return !standard || httptrace.ContextClientTrace(ctx) != nil
}

// attempt is [Client.attempt] for a request with one proof. If possible, the proof shares a request with those of
// concurrent calls.
func (c *coalescer) attempt(ctx context.Context, r request) (*response, error) {
	// A line break would shift the responses of the other calls, and so would an empty last line.
	isLine := bytes.IndexByte(r.body, '\n') < 0 && len(bytes.TrimSpace(r.body)) > 0
	if !isLine || len(r.body) > sharedLineBytesMax || ctx.Err() != nil || c.node.needsContext(ctx) {
		return c.client.attempt(ctx, c.node, r)
	}

	call := c.join(r.body)
	defer c.leave()
	if call == nil {
		return c.timedAttempt(ctx, r)
	}

	select {
	case <-call.request.done:
	case <-ctx.Done():
		c.abandon(call)
		return nil, context.Cause(ctx)
	}

	own, err := call.ownResponse()
	if errors.Is(err, errSendSeparately) {
		return c.timedAttempt(ctx, r)
	}
	return own, err
}

// join adds a proof to the next request. It returns nil if no other call is active: a lone caller never waits.
func (c *coalescer) join(proof []byte) *sharedCall {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.active++
	c.expected = max(c.expected, c.active)
	if c.active == 1 {
		return nil
	}

	if c.gathering != nil && c.gathering.bytes+len(proof)+1 > sharedBytesMax {
		c.flush()
	}
	if c.gathering == nil {
		c.startGathering()
	}

	shared := c.gathering
	call := &sharedCall{request: shared, proof: proof}
	shared.calls = append(shared.calls, call)
	shared.bytes += len(proof) + 1

	if len(shared.calls) >= min(c.expected, sharedCallsMax) {
		c.flush()
	}
	return call
}

// leave ends a call that [coalescer.join] has counted as active.
func (c *coalescer) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.active--
}

// abandon removes a canceled call from its request. It cancels the request if no other call waits for it.
func (c *coalescer) abandon(call *sharedCall) {
	c.mu.Lock()
	defer c.mu.Unlock()

	shared := call.request
	shared.calls = slices.DeleteFunc(shared.calls, func(other *sharedCall) bool { return other == call })
	shared.bytes -= len(call.proof) + 1

	if len(shared.calls) == 0 && shared.cancel != nil {
		shared.cancel()
	}
}

// startGathering starts a new shared request, and the timer that sends it if it does not fill up first. The caller must
// hold mu.
func (c *coalescer) startGathering() {
	shared := &sharedRequest{done: make(chan struct{})}
	c.gathering = shared

	wait := min(max(c.roundTrip/2, gatherMin), gatherMax)
	shared.timer = time.AfterFunc(wait, func() {
		c.mu.Lock()
		defer c.mu.Unlock()

		// The request may have been flushed while this function waited for mu.
		if c.gathering == shared {
			c.flush()
		}
	})
}

// flush sends the gathered request in the background. If fewer than two calls are left in it, it tells the remaining
// call to send its own instead. The caller must hold mu.
func (c *coalescer) flush() {
	shared := c.gathering
	c.gathering = nil
	shared.timer.Stop()

	if len(shared.calls) < 2 {
		shared.err = errSendSeparately
		close(shared.done)
		return
	}

	calls := slices.Clone(shared.calls)
	body := make([]byte, 0, shared.bytes)
	for _, call := range calls {
		body = append(body, call.proof...)
		body = append(body, '\n')
	}

	// The request belongs to no caller, so that no caller's deadline ends it for the others.
	ctx, cancel := context.WithCancel(context.Background())
	shared.cancel = cancel
	go func() {
		defer close(shared.done)
		defer cancel()

		shared.response, shared.err = c.timedAttempt(ctx, c.client.proofsRequest(wire.MediaNDJSON, body))
		if shared.err == nil && shared.response.checkMediaType(wire.MediaNDJSON) == nil {
			assignLines(calls, shared.response.body)
		}
	}()
}

// assignLines gives each call its line of a response, if there is exactly one for each.
func assignLines(calls []*sharedCall, body []byte) {
	lineBreak := []byte{'\n'}
	lines := bytes.SplitN(bytes.TrimSuffix(body, lineBreak), lineBreak, len(calls)+1)
	if len(lines) != len(calls) {
		return
	}

	for i, call := range calls {
		call.result = lines[i]
	}
}

// timedAttempt sends a request, and updates the round-trip time and the expected number of calls, which determine how
// long the next request gathers.
func (c *coalescer) timedAttempt(ctx context.Context, r request) (*response, error) {
	sent := time.Now()
	resp, err := c.client.attempt(ctx, c.node, r)

	c.mu.Lock()
	defer c.mu.Unlock()

	c.roundTrip = time.Since(sent)
	c.expected = max(c.active, c.expected*3/4) // it falls slowly, because some callers are between two calls
	return resp, err
}

// ownResponse returns what a request with only this call's proof would have returned, or [errSendSeparately].
func (c *sharedCall) ownResponse() (*response, error) {
	if c.request.err != nil {
		return nil, c.request.err
	}
	own := *c.request.response

	// A busy node would have refused each call, with the same Retry-After.
	problem := own.problem()
	if problem != nil && problem.Temporary() {
		return &own, nil
	}

	// Any other fault of the whole request leaves no line. Another call's proof may have caused it, as in a firewall.
	if own.decoded.UnmarshalJSON(c.result) != nil {
		return nil, errSendSeparately
	}

	problem = own.decoded.Problem
	if problem == nil {
		return &own, nil
	}
	if problem.Temporary() {
		return nil, errSendSeparately // a line has no Retry-After
	}

	id := own.header.Get(wire.HeaderRequestID)
	if id != "" {
		problem.Instance = "urn:bizra:request:" + id
	}
	return &own, nil
}
