package client

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Concurrent calls that submit one proof each share a request, because a request costs more than several proofs in it.
// The node decides and answers each line by itself. They share only one attempt, and each call keeps its own retries
// and pauses in [Client.do].

const (
	sharedCallsMax     = 64
	sharedBytesMax     = 63 << 10 // a node never refuses a body of this size for lack of memory
	sharedLineBytesMax = 16 << 10 // a longer proof would delay the others

	// A call waits for others for half of the last round trip, within these limits.
	gatherMin = time.Millisecond
	gatherMax = 20 * time.Millisecond

	// A node that decides the lines together gets separate requests for this long. It may be upgraded meanwhile.
	separatePeriod = time.Minute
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

	separateUntil time.Time // see [separatePeriod]
}

// sharedRequest is one request for several calls. coalescer.mu guards the fields above done.
type sharedRequest struct {
	calls  []*sharedCall // those that still wait
	bytes  int
	timer  *time.Timer
	cancel context.CancelFunc // nil until the request is sent

	done     chan struct{} // closed when the fields below are set
	response *response
	err      error
}

// sharedCall is one caller's part of a shared request.
type sharedCall struct {
	request *sharedRequest
	proof   []byte // belongs to the caller, so it is read only while the call waits

	answered chan struct{} // closed when the call's result has arrived in the fields below, which may never happen
	header   http.Header
	result   []byte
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

// SharedTransport is a transport that reads no trace or credential from a request's context, so one request may carry
// the proofs of several callers.
type SharedTransport interface {
	http.RoundTripper
	IgnoresContextValues()
}

// needsContext reports whether a request may depend on the values in its caller's context. A custom transport may read
// a trace or a credential from it, and one request cannot carry those of several callers.
func (e *endpoint) needsContext(ctx context.Context) bool {
	transport := e.http.Transport
	if transport == nil {
		transport = http.DefaultTransport
	}

	_, isStandard := transport.(*http.Transport)
	_, isShared := transport.(SharedTransport)
	return !(isStandard || isShared) || httptrace.ContextClientTrace(ctx) != nil
}

// attempt is [Client.attempt] for a request with one proof. If possible, the proof shares a request with those of
// concurrent calls.
func (c *coalescer) attempt(ctx context.Context, r request) (*response, error) {
	// A line break would shift the responses of the other calls, and so would an empty last line.
	proof := bytes.TrimSuffix(r.body, []byte{'\n'})
	isLine := bytes.IndexByte(proof, '\n') < 0 && len(bytes.TrimSpace(proof)) > 0
	if !isLine || len(r.body) > sharedLineBytesMax || ctx.Err() != nil || c.node.needsContext(ctx) {
		return c.client.attempt(ctx, c.node, r)
	}

	call := c.join(proof)
	defer c.leave()
	if call == nil {
		return c.timedAttempt(ctx, r)
	}

	select {
	case <-call.answered:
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
	if c.active == 1 || time.Now().Before(c.separateUntil) {
		return nil
	}

	if c.gathering != nil && c.gathering.bytes+len(proof)+1 > sharedBytesMax {
		c.flush()
	}
	if c.gathering == nil {
		c.startGathering()
	}

	shared := c.gathering
	call := &sharedCall{request: shared, proof: proof, answered: make(chan struct{})}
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
	shared.remove(call)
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

		shared.response, shared.err = c.sendShared(ctx, body, calls)
	}()
}

// sendShared sends the proofs of calls in one request, and answers each call whose line arrives.
func (c *coalescer) sendShared(ctx context.Context, body []byte, calls []*sharedCall) (*response, error) {
	// The round trip ends at the first line, because the last one may be another agent's slow analysis.
	sent := time.Now()
	noteRoundTrip := sync.OnceFunc(func() { c.noteRoundTrip(sent) })
	defer noteRoundTrip()

	r := c.client.proofsRequest(wire.MediaNDJSON, body)
	r.onLine = func(header http.Header, index int, result []byte) {
		noteRoundTrip()
		if 0 <= index && index < len(calls) && !calls[index].isAnswered() {
			c.answer(calls[index], header, result)
		}
	}

	resp, err := c.client.attempt(ctx, c.node, r)
	if err == nil && resp.status == http.StatusOK && !hasIndependentLines(resp.header) {
		c.mu.Lock()
		c.separateUntil = time.Now().Add(separatePeriod)
		c.mu.Unlock()
	}
	return resp, err
}

func hasIndependentLines(header http.Header) bool {
	return header.Get(wire.HeaderPreferenceApplied) == wire.PreferIndependent
}

// answer gives a call its result, and removes it from the calls that wait for the request.
func (c *coalescer) answer(call *sharedCall, header http.Header, result []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()

	call.request.remove(call)
	call.header, call.result = header, result
	close(call.answered)
}

func (s *sharedRequest) remove(call *sharedCall) {
	s.calls = slices.DeleteFunc(s.calls, func(other *sharedCall) bool { return other == call })
}

func (c *sharedCall) isAnswered() bool {
	select {
	case <-c.answered:
		return true
	default:
		return false
	}
}

// readIndependentLines calls onLine for each line of the form [INDEX,RETRY_AFTER,RESULT].
func readIndependentLines(body io.Reader, header http.Header, onLine func(http.Header, int, []byte)) error {
	for lines := bufio.NewReader(body); ; {
		line, err := lines.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return nil // each unanswered call then sends its own request
		}
		if err != nil {
			return fmt.Errorf("read the results of a shared request: %w", err)
		}

		number, rest, _ := bytes.Cut(bytes.TrimPrefix(line, []byte("[")), []byte(","))
		retryAfter, result, _ := bytes.Cut(rest, []byte(","))

		own := header
		if string(retryAfter) != "0" {
			own = header.Clone()
			own.Set("Retry-After", string(retryAfter))
		}
		result, isWhole := bytes.CutSuffix(result, []byte("]\n"))
		if index, err := strconv.Atoi(string(number)); err == nil && isWhole {
			onLine(own, index, result)
		}
	}
}

// timedAttempt sends a call's own request.
func (c *coalescer) timedAttempt(ctx context.Context, r request) (*response, error) {
	defer c.noteRoundTrip(time.Now())
	return c.client.attempt(ctx, c.node, r)
}

// noteRoundTrip updates the round-trip time and the expected number of calls, which determine how long the next request
// gathers.
func (c *coalescer) noteRoundTrip(sent time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.roundTrip = time.Since(sent)
	c.expected = max(c.active, c.expected*3/4) // it falls slowly, because some callers are between two calls
}

// ownResponse returns what a request with only this call's proof would have returned, or [errSendSeparately].
func (c *sharedCall) ownResponse() (*response, error) {
	if !c.isAnswered() {
		return c.request.responseWithoutLine()
	}

	own := &response{status: http.StatusOK, header: c.header, isLine: true}
	if own.decoded.UnmarshalJSON(c.result) != nil {
		return nil, errSendSeparately
	}

	// After a temporary problem, the call pauses and tries the next node, with a request of its own.
	if id := own.header.Get(wire.HeaderRequestID); id != "" && own.decoded.Problem != nil {
		own.decoded.Problem.Instance = "urn:bizra:request:" + id
	}
	return own, nil
}

// responseWithoutLine returns the outcome for a call that is still unanswered when the request has ended.
func (s *sharedRequest) responseWithoutLine() (*response, error) {
	if s.err != nil {
		return nil, s.err
	}

	// A busy node would have refused each call, with the same Retry-After.
	own := *s.response
	if problem := own.problem(); problem != nil && problem.Temporary() {
		return &own, nil
	}

	// Another call's proof may have caused any other fault of the whole request, as in a firewall.
	return nil, errSendSeparately
}
