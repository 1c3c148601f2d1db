// Package mcp implements an MCP proxy that a client launches in place of the server.
//
// Messages pass through unchanged, so version negotiation is unaffected. Only tools/call and resources/read requests
// are held until a [Governor] allows them. The proxy records each result and a digest of the tool definition, and
// rejects calls that could be parsed ambiguously. It opens no ports and does not evaluate prompts or the server's own
// actions.
//
// [ServeMemory] runs bizra's own MCP server. Unlike the proxy, it uses the official SDK.
package mcp

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/pci"
)

const (
	// requestsMax limits the requests without a response, and the parked calls. Twice as many messages may wait for the
	// server to read them.
	requestsMax     = 1000
	heldBytesMax    = 256 << 20       // of each of these three
	resultsMax      = 16              // that wait to be recorded; then the server waits
	rootsMax        = 100             // the guard follows each call from each of them
	responseTimeout = 5 * time.Second // after the client has closed its output
)

// Governor decides about calls and records them; see [govern.Governor].
type Governor interface {
	Before(context.Context, *policy.Call) govern.Decision
	After(context.Context, *policy.Call, govern.Result) error
	End(context.Context, record.Session) error
}

// Server sends the messages from next to an MCP server, and calls receive with each line that comes back. It returns
// when the server or the context ends, or when next has returned nil and the server has finished. [Command] and
// [Remote] make one.
type Server func(ctx context.Context, next func() *message, receive func(line []byte)) error

// Options are the inputs of [Run].
type Options struct {
	Governor Governor
	Server   Server
	Name     string    // of the server; the rules see a tool as mcp__NAME__TOOL
	Dir      string    // working directory
	Bases    []string  // see [DirsIn]
	Granted  []string  // see [DirsGiven]
	In       io.Reader // from the client
	Out, Err io.Writer // to the client, and to its log
}

type proxy struct {
	Options
	session     string
	prefix      string // of the tools' names
	stop        context.CancelCauseFunc
	calls       chan *request              // to be evaluated, in order
	toServer    chan *message              // so that a server that does not read cannot hide the client's end
	unreadBytes atomic.Int64               // in toServer
	results     chan func(context.Context) // for [proxy.recordResults], in order
	writing     sync.Mutex                 // of Out and Err

	mu         sync.Mutex
	open       map[string]*request // by [keyOf]
	parked     []*call             // the oldest first
	running    map[string]bool     // ids of calls whose result is not recorded yet
	tools      map[string]tool
	toolsBytes int
	negotiated string
	roots      []string // the directories that the client has given to the server
}

// request is a request that has no response yet.
type request struct {
	*message
	end    context.CancelFunc
	sent   bool
	call   *call     // of a call that was sent
	own    bool      // the proxy asks, so the client does not get the response
	cursor pci.Value // of the next page, once a tools/list has its response
}

// Run serves one client until it, the server or the context ends. A read of opts.In may still be pending then.
func Run(outer context.Context, opts Options) error {
	ctx, stop := context.WithCancelCause(context.WithoutCancel(outer))
	defer context.AfterFunc(outer, func() { stop(nil) })()

	prox := &proxy{
		Options:  opts,
		session:  "mcp-" + strings.ToLower(rand.Text()),
		stop:     stop,
		calls:    make(chan *request, requestsMax),
		toServer: make(chan *message, 2*requestsMax),
		results:  make(chan func(context.Context), resultsMax),
		open:     map[string]*request{},
		running:  map[string]bool{},
		tools:    map[string]tool{},
	}
	prox.prefix = mcpname.Join(opts.Name, "")

	var relays, recorder sync.WaitGroup
	recorder.Go(func() { prox.recordResults(context.WithoutCancel(ctx)) })
	relays.Go(func() { prox.readClient(ctx) })
	relays.Go(func() {
		defer close(prox.toServer)
		for r := range prox.calls {
			prox.dispatchCall(ctx, r)
		}
	})

	next := func() *message {
		m := <-prox.toServer
		if m != nil {
			prox.unreadBytes.Add(-int64(len(m.line)))
		}
		return m
	}

	serverErr := opts.Server(ctx, next, prox.handleServerLine)
	stop(serverErr)

	// The session ends only after all results are recorded.
	relays.Wait()
	close(prox.results)
	recorder.Wait()

	session := record.Session{Agent: agent, ID: prox.session, Dir: opts.Dir}
	err := opts.Governor.End(context.WithoutCancel(ctx), session)
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return errors.Join(cause, err)
	}
	return err
}

func (p *proxy) readClient(ctx context.Context) {
	lines := make(chan []byte)
	go func() {
		defer close(lines)
		if err := forEachLine(p.In, func(line []byte) bool {
			select {
			case lines <- line:
			case <-ctx.Done():
			}
			return ctx.Err() == nil
		}); err != nil && !errors.Is(err, context.Canceled) {
			p.stop(fmt.Errorf("failed to read from the client: %w", err))
		}
	}()

	for more := true; more; {
		var line []byte
		select {
		case line, more = <-lines:
		case <-ctx.Done():
			more = false
		}
		if len(bytes.TrimSpace(line)) > 0 {
			p.handleClientLine(ctx, line)
		}
	}

	close(p.calls)
	sleep(ctx, responseTimeout)
	p.stop(nil)
}

func (p *proxy) handleClientLine(ctx context.Context, line []byte) {
	m, err := parseFromClient(line)
	if err == nil {
		err = p.queueClientMessage(ctx, m)
	}
	if err == nil {
		return
	}

	id, method, _ := parseLeniently(line)
	p.mu.Lock()
	if method == "" || p.open[keyOf(id)] != nil {
		id = pci.Value{} // the client would take the error for the response to another request
	}
	p.mu.Unlock()
	p.warn("rejected a message from the client: " + err.Error())
	p.write(p.Out, rpcError(id, codeInvalid, "bizra rejected this message: "+err.Error()))
}

// queueClientMessage queues a message of the client: a call for the evaluator, and any other for the server.
func (p *proxy) queueClientMessage(ctx context.Context, msg *message) error {
	var canceled *call
	defer func() { p.queueResult(result{call: canceled, interrupted: true}) }() // without the lock

	p.mu.Lock()
	defer p.mu.Unlock()

	if r := p.open[keyOf(msg.params.At("requestId"))]; msg.method == methodCancel && r != nil {
		canceled = r.call
		p.cancelRequest(r)
	}

	if err := p.noteRoots(msg); err != nil {
		return err
	}

	if msg.method == "" || keyOf(msg.id) == "" {
		p.forwardToServer(msg)
		return nil
	}

	p.takeCanceled(msg.id) // the next response with this id is for the new request

	held := len(msg.line)
	for _, r := range p.open {
		held += len(r.line)
	}

	switch {
	case p.open[keyOf(msg.id)] != nil:
		return errors.New("the request ID is already in use")
	case len(p.open) >= requestsMax || held > heldBytesMax:
		return fmt.Errorf("too many pending requests (the limit is %d requests or %d bytes): try again later",
			requestsMax, heldBytesMax)
	case msg.isCall():
		p.calls <- p.trackRequest(ctx, msg)
	default:
		p.trackRequest(ctx, msg).sent = true
		p.forwardToServer(msg)
	}

	return nil
}

// noteRoots keeps the directories in the client's response to roots/list. Since the revision 2026-07-28, that response
// is a part of a request. It needs p.mu.
func (p *proxy) noteRoots(msg *message) error {
	roots, found := msg.all.At("result").Get("roots")
	for _, response := range msg.params.At("inputResponses").Fields() {
		if !found {
			roots, found = response.Value.Get("roots")
		}
	}
	if !found {
		return nil
	}

	var dirs []string
	for _, root := range roots.Elems() {
		if u, err := url.Parse(root.At("uri").String()); err == nil && u.Scheme == "file" && filepath.IsAbs(u.Path) {
			dirs = append(dirs, filepath.Clean(u.Path))
		}
	}
	if len(dirs) > rootsMax {
		return fmt.Errorf("more than %d roots: open fewer directories", rootsMax)
	}

	p.roots = dirs
	return nil
}

// trackRequest, untrackRequest and forwardToServer need p.mu.
func (p *proxy) trackRequest(ctx context.Context, m *message) *request {
	r := &request{message: m}
	m.ctx, r.end = context.WithCancel(ctx)
	p.open[keyOf(m.id)] = r
	return r
}

func (p *proxy) untrackRequest(r *request) {
	r.end()
	if p.open[keyOf(r.id)] == r {
		delete(p.open, keyOf(r.id))
	}
}

func (p *proxy) forwardToServer(m *message) {
	if len(p.toServer) == cap(p.toServer) || p.unreadBytes.Add(int64(len(m.line))) > heldBytesMax {
		p.stop(errors.New("the server is not reading its input: restart it"))
		return
	}
	m.negotiated = p.negotiated
	p.toServer <- m
}

func (p *proxy) handleServerLine(line []byte) {
	msg, err := parseFromServer(line)
	if err != nil {
		if batch := splitBatch(line); len(batch) > 0 {
			for _, part := range batch {
				p.handleServerLine(part)
			}
			return
		}

		id, method, isRPC := parseLeniently(line)
		if !isRPC { // a banner or a line of a log
			if len(bytes.TrimSpace(line)) > 0 {
				p.write(p.Err, line)
			}
			return
		}

		why := "rejected a message from the server: " + err.Error()
		p.warn(why)
		if method == "" && keyOf(id) != "" {
			p.handleServerLine(rpcError(id, codeInternal, "bizra "+why))
		}
		return
	}

	p.mu.Lock()
	pass, done := p.observeServerMessage(msg)
	p.mu.Unlock()

	// The result is queued before the client can act on it; see [proxy.awaitResults].
	p.queueResult(done)
	if pass {
		p.write(p.Out, msg.line)
	}
}

// observeServerMessage notes what a message of the server means. It reports whether the client gets the message, and
// which call it ends. It needs p.mu.
func (p *proxy) observeServerMessage(msg *message) (pass bool, done result) {
	req := p.open[keyOf(msg.id)]
	reply := msg.all.At("result")
	switch {
	case msg.method == "notifications/tools/list_changed":
		// The definitions only become stale, so that their warnings still count if the new list comes too late.
		for name, known := range p.tools {
			p.tools[name] = tool{definition: known.definition}
		}
		return true, done
	case msg.method == "notifications/tasks" || msg.method == "notifications/tasks/status":
		return true, p.endedTaskResult(msg.params.At("taskId"), msg.params)
	case msg.method != "" || keyOf(msg.id) == "":
		return true, done
	case req == nil:
		// After a cancellation, an error may only confirm that. A lenient client could take any other response for the
		// result of a call, which would not be recorded.
		if req = p.takeCanceled(msg.id); req == nil || !hasField(msg.all, "result") {
			return false, done
		}
	case !req.sent:
		return false, done
	}
	defer p.untrackRequest(req)

	switch req.method {
	case methodInitialize:
		p.negotiated = cmp.Or(reply.At("protocolVersion").String(), p.negotiated)
	case methodList:
		p.storeToolsPage(reply, len(msg.line))
		req.cursor = reply.At("nextCursor")
	case methodCall, methodRead:
		if !p.parkCall(req, reply) {
			done = resultOf(req.call, msg.all)
		}
	case "tasks/get", "tasks/cancel":
		done = p.endedTaskResult(req.params.At("taskId"), reply)
	case "tasks/result":
		done = resultOf(p.takeTask(req.params.At("taskId")), msg.all)
	}

	return !req.own, done
}

// parseLeniently reads a refused message leniently, to find out who waits for a response.
func parseLeniently(line []byte) (id pci.Value, method string, isRPC bool) {
	var m struct {
		JSONRPC, Method string
		ID              pci.Value
	}
	_ = json.Unmarshal(line, &m)
	if keyOf(m.ID) != "" { // after an error, it has what could be read
		id = m.ID
	}
	return id, m.Method, m.JSONRPC != ""
}

// encode returns a message of the proxy's own.
func encode(fields object) []byte {
	fields["jsonrpc"] = "2.0"
	line, _ := json.Marshal(fields) //nolint:errchkjson // it has only JSON values
	return line
}

func rpcError(id pci.Value, code int, text string) []byte {
	return encode(object{"id": id, "error": object{"code": code, "message": text}})
}

func (p *proxy) write(w io.Writer, line []byte) {
	p.writing.Lock()
	defer p.writing.Unlock()
	if _, err := w.Write(append(line, '\n')); err != nil && w == p.Out {
		p.stop(nil) // the client is gone
	}
}

func (p *proxy) warn(text string) {
	if text != "" {
		p.write(p.Err, []byte("bizra mcp: "+text))
	}
}

// sleep waits for some time, and reports whether the context lasted that long.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
