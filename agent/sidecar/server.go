package sidecar

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/lineio"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
)

const (
	runningMax    = 10_000    // calls without a result; a further one is denied
	sessionsMax   = 10_000    // beyond that, an idle one is ended
	heldBytesMax  = 256 << 20 // of the running calls, and separately of the requests in flight
	inFlightMax   = 1000      // requests in flight; beyond that, no input is read
	parallelMax   = 32        // workers of each kind; each holds open files
	shutdownGrace = 3 * time.Second
)

// Run serves the standard streams of this process until the input ends, and then submits the outbox.
//
// A terminal sends SIGINT to the parent too, which may survive it, so Run ignores it. After SIGTERM or SIGHUP, Run
// serves a little longer, because the parent may be finishing its calls.
func Run(ctx context.Context, opts Options) error {
	signal.Ignore(os.Interrupt, syscall.SIGPIPE)
	ctx = context.WithoutCancel(ctx)

	signaled, release := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGHUP)
	defer release()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(signaled, func() { time.AfterFunc(shutdownGrace, stop) })()

	sidecar := Open(ctx, os.Stderr, opts)
	serve(ctx, sidecar, os.Stdin, os.Stdout)
	return sidecar.Close(ctx)
}

// governor is what this integration uses of [Sidecar].
type governor interface {
	Before(context.Context, *policy.Call) govern.Decision
	Bundle(context.Context, *record.Ticket) ([]byte, error)
	After(context.Context, *policy.Call, govern.Result) error
	Prompt(context.Context, record.Session, string) error
	End(context.Context, record.Session) error
	Warn(format string, args ...any)
}

// server has the state of one stream. Only the goroutine of serve uses it. Workers send their changes to that
// goroutine.
type server struct {
	governor
	sessions                   map[string]*session
	running, runningBytes      int
	inFlight, inFlightBytes    int
	evaluateSlots, recordSlots chan struct{} // separate semaphores, so that results never delay a decision
	bundleSlots                chan struct{} // likewise, for bundles
	completions                chan func()
	responses                  []response // not yet written
}

// session holds the latest requests of a session that later ones must wait for. Each channel is closed when its request
// is done.
type session struct {
	record.Session
	calls      map[string]*call
	lastReport chan struct{} // prompt, finish or end
	lastEnd    chan struct{} // end
}

// call is a call from its first begin until it is denied or recorded.
type call struct {
	last    chan struct{}  // closed when its latest request is done
	allowed *request       // the begin that lets it run; the request in flight owns this field
	ticket  *record.Ticket // of that begin; may be nil
}

// serve handles requests until the input or the context ends. Then it ends all sessions.
// It cannot interrupt a read or a write, so after the end of the context those goroutines last until the process exits.
func serve(ctx context.Context, gov governor, in io.Reader, out io.Writer) {
	srv := &server{
		governor: gov, sessions: map[string]*session{}, completions: make(chan func()),
		evaluateSlots: make(chan struct{}, parallelMax), recordSlots: make(chan struct{}, parallelMax),
		bundleSlots: make(chan struct{}, parallelMax),
	}

	requests := make(chan *request)
	responses := make(chan response)
	written := make(chan struct{})
	go readRequests(ctx, in, requests)
	go writeResponses(out, responses, written)

	stopped := ctx.Done()
	work := context.WithoutCancel(ctx)
	for requests != nil || srv.hasWork(stopped != nil) {
		// After the end of the input, the sessions end as soon as no request is being handled.
		if requests == nil && srv.inFlight == 0 {
			for _, sess := range srv.sessions {
				srv.endSession(work, sess)
			}
		}

		// A nil channel turns its case off: nothing is read at a limit, and nothing is sent without a response.
		next := requests
		first := response{}
		send := chan response(nil)
		if srv.inFlight+len(srv.responses) >= inFlightMax || srv.inFlightBytes >= heldBytesMax {
			next = nil
		}
		if len(srv.responses) > 0 {
			first = srv.responses[0]
			send = responses
		}

		select {
		case r, ok := <-next:
			if ok {
				srv.handle(work, r)
			} else {
				requests = nil
			}
		case complete := <-srv.completions:
			complete()
		case send <- first:
			srv.responses = srv.responses[1:]
		case <-stopped:
			requests = nil
			stopped = nil
		}
	}

	close(responses)
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// hasWork reports whether anything is left to do after the last request. Unwritten responses count only if
// responsesWanted is set.
func (s *server) hasWork(responsesWanted bool) bool {
	if s.inFlight > 0 || len(s.sessions) > 0 {
		return true
	}
	return responsesWanted && len(s.responses) > 0
}

// readRequests parses each nonblank line, and sends it to requests. It closes the channel when the input or the context
// ends.
func readRequests(ctx context.Context, from io.Reader, requests chan<- *request) {
	defer close(requests)

	in := bufio.NewReaderSize(from, 64<<10)
	for err := error(nil); err == nil; {
		var line []byte
		line, err = lineio.ReadLine(in, lineBytesMax)
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		select {
		case requests <- parseRequest(bytes.TrimSuffix(line, []byte("\n"))):
		case <-ctx.Done():
			return
		}
	}
}

// writeResponses writes each response as a line of JSON. It closes written after responses has been closed.
func writeResponses(to io.Writer, responses <-chan response, written chan<- struct{}) {
	defer close(written)
	out := json.NewEncoder(to)
	for resp := range responses {
		_ = out.Encode(resp) // without a response the call does not run, but results of others may still arrive
	}
}

// handle dispatches a request by its op. A malformed request is denied, unless its op has no response: finish, prompt
// or end.
func (s *server) handle(ctx context.Context, req *request) {
	sess := s.sessions[req.call.Session]
	switch {
	case req.op == "finish":
		s.handleFinish(ctx, sess, req)
	case req.op == "prompt":
		s.handlePrompt(ctx, sess, req)
	case req.op == "end" && req.err != nil:
		s.Warn("ignoring an end request: %v", req.err)
	case req.op == "end":
		if sess == nil { // an earlier process may have left calls of the session
			sess = s.openSession(ctx, &req.call)
		}
		s.endSession(ctx, sess)
	case req.err != nil:
		s.deny(req, "bizra failed to parse this request: %v", req.err)
	case req.op == "bundle":
		s.handleBundle(ctx, sess, req)
	case req.op == "mask":
		s.responses = append(s.responses, response{ID: req.id, Decision: "masked", Text: secret.Mask(req.text)})
	case s.running >= runningMax || s.runningBytes+req.size > heldBytesMax:
		s.deny(req, "too many unfinished calls (%d calls, %d bytes): send finish for each call that ran",
			s.running, s.runningBytes)
	default:
		if sess == nil {
			sess = s.openSession(ctx, &req.call)
		}
		s.handleBegin(ctx, sess, req)
	}
}

// deny queues a denial as the response to a request.
func (s *server) deny(req *request, format string, args ...any) {
	s.responses = append(s.responses, response{ID: req.id, Decision: "deny", Reason: fmt.Sprintf(format, args...)})
}

// startWorker runs work in a new goroutine, once the channels in after are closed and the semaphore slots has room. The
// goroutine of serve then calls onDone, and closes the returned channel. size counts toward [heldBytesMax] until then.
func (s *server) startWorker(slots chan struct{}, size int, after []chan struct{}, work, onDone func()) chan struct{} {
	s.inFlight++
	s.inFlightBytes += size
	done := make(chan struct{})
	go func() {
		for _, earlier := range after {
			if earlier != nil {
				<-earlier
			}
		}

		slots <- struct{}{}
		work()
		<-slots
		s.completions <- func() {
			s.inFlight--
			s.inFlightBytes -= size
			onDone()
			close(done)
		}
	}()

	return done
}

// openSession adds the session of a call. At [sessionsMax], it first ends an idle session, whose next call would begin
// a new turn.
func (s *server) openSession(ctx context.Context, c *policy.Call) *session {
	if len(s.sessions) >= sessionsMax {
		for _, other := range s.sessions {
			if len(other.calls) == 0 && other.lastEnd == nil {
				s.endSession(ctx, other)
				break
			}
		}
	}
	s.sessions[c.Session] = &session{Session: record.Session{Agent: c.Agent, ID: c.Session}, calls: map[string]*call{}}
	return s.sessions[c.Session]
}

// handleBegin evaluates a call, and queues the response.
func (s *server) handleBegin(ctx context.Context, sess *session, req *request) {
	sess.Agent = req.call.Agent
	sess.Dir = req.call.Dir
	state := sess.calls[req.call.ID]
	if state == nil {
		state = &call{}
		sess.calls[req.call.ID] = state
	}

	s.countRunning(req, 1)
	var decision govern.Decision
	var done chan struct{}
	evaluate := func() { decision = s.Before(ctx, &req.call) }

	// Wait for the session's prompts and results, because the call's targets may come from them. Also wait for a finish
	// of the same call, because one approval could otherwise let the call run twice.
	done = s.startWorker(s.evaluateSlots, req.size, []chan struct{}{sess.lastReport, state.last}, evaluate, func() {
		reply := response{
			ID:       req.id,
			Decision: "deny",
			Rule:     decision.Rule,
			Reason:   decision.Message(),
			Effects:  decision.Effects,
			Approval: decision.Approval,
			Warning:  decision.Warning,
			Key:      decision.Key,

			Retryable: decision.Retryable,
		}

		// Only the begin that lets the call run stays counted. An allowed repeat releases the earlier begin instead.
		released := req
		switch {
		case decision.Approval != "":
			reply.Decision = "wait"
		case req.call.CheckOnly && decision.Verdict == effect.Allow:
			reply.Decision = "ready"
		case req.call.CheckOnly:
			reply.Decision = "undecided"
		case decision.Verdict == effect.Allow:
			reply.Decision = "allow"
			released = state.allowed
			state.allowed = req
			state.ticket = cmp.Or(decision.Ticket, state.ticket) // a repeated begin shares the first one's entry
			if state.ticket != nil {
				reply.Earlier = state.ticket.Earlier
			}
		}

		s.responses = append(s.responses, reply)
		s.countRunning(released, -1)
		sess.forgetIdleCall(req.call.ID, state, done)
	})

	state.last = done
}

// handleBundle responds with the bundle of a running call. No other request waits for it.
func (s *server) handleBundle(ctx context.Context, sess *session, req *request) {
	var running *call
	if sess != nil {
		running = sess.calls[req.call.ID]
	}
	if running == nil || running.allowed == nil {
		s.deny(req, "call %.40q is not running: get its bundle before the tool returns", req.call.ID)
		return
	}

	ticket := running.ticket
	var bundle []byte
	var err error
	s.startWorker(s.bundleSlots, req.size, nil, func() { bundle, err = s.Bundle(ctx, ticket) }, func() {
		if err != nil {
			s.responses = append(s.responses, response{
				ID:        req.id,
				Decision:  "deny",
				Reason:    fmt.Sprintf("bizra has no bundle for this call: %v", err),
				Retryable: errors.Is(err, outbox.ErrNotAttested),
			})
			return
		}
		s.responses = append(s.responses, response{ID: req.id, Decision: "bundle", Text: string(bundle)})
	})
}

// countRunning adds a begin request to the running totals if sign is 1, or removes it if sign is -1. req may be nil.
func (s *server) countRunning(req *request, sign int) {
	if req != nil {
		s.running += sign
		s.runningBytes += sign * req.size
	}
}

// forgetIdleCall removes a call after its request done has completed, unless the call is running or has a later
// request.
func (sess *session) forgetIdleCall(id string, c *call, done chan struct{}) {
	if c.allowed == nil && c.last == done && sess.calls[id] == c {
		delete(sess.calls, id)
	}
}

// handlePrompt passes a user's prompt to the governor. A failure is only a warning: without the prompt, the targets
// that it names can only require more approvals.
func (s *server) handlePrompt(ctx context.Context, sess *session, req *request) {
	if req.err != nil {
		s.Warn("ignoring a prompt: %v", req.err)
		return
	}
	if sess == nil {
		sess = s.openSession(ctx, &req.call)
	}

	conversation := record.Session{ID: req.call.Owner().Name}
	sess.lastReport = s.startWorker(s.recordSlots, req.size, []chan struct{}{sess.lastReport}, func() {
		if err := s.Prompt(ctx, conversation, req.prompt); err != nil {
			s.Warn("ignoring a prompt: %s", record.ExplainFault(err))
		}
	}, func() {})
}

const notRunning = "ignoring finish for call %.40q: no begin was allowed for this session and call, " +
	"or the call has already finished"

// handleFinish records the result of an allowed call. The results of a session keep their order.
func (s *server) handleFinish(ctx context.Context, sess *session, req *request) {
	if req.err != nil { // the call has run all the same
		s.Warn("failed to record the output of call %.40q: %v", req.call.ID, req.err)
		req.result.Output = []byte(`"(bizra could not read the output)"`)
		req.result.Unread = true
	}
	if sess == nil || sess.calls[req.call.ID] == nil {
		s.Warn(notRunning, req.call.ID)
		return
	}

	req.result.NotRun = req.call.Rejected
	req.result.Warn = func(text string) { s.Warn("%s", text) }
	c := sess.calls[req.call.ID]
	var done chan struct{}
	done = s.startWorker(s.recordSlots, req.size, []chan struct{}{sess.lastReport, c.last}, func() {
		if c.allowed == nil {
			s.Warn(notRunning, req.call.ID)
			return
		}

		// The adapters for the Claude Agent SDK pass on the results of Claude Code.
		req.result.Uncertain = agentcli.IsUncertainInClaude(c.allowed.call.Tool, req.result.Output)
		if err := s.After(ctx, &c.allowed.call, req.result); err != nil {
			s.Warn("failed to record the result of call %.40q: %s", req.call.ID, record.ExplainFault(err))
		}
	}, func() {
		s.countRunning(c.allowed, -1)
		c.allowed = nil
		c.ticket = nil
		sess.forgetIdleCall(req.call.ID, c, done)
	})

	c.last = done
	sess.lastReport = done
}

// endSession ends a session after all its earlier requests. Later requests wait for it.
func (s *server) endSession(ctx context.Context, sess *session) {
	calls := sess.calls
	ending := sess.Session
	after := []chan struct{}{sess.lastReport}
	for _, c := range calls {
		after = append(after, c.last)
	}

	var done chan struct{}
	done = s.startWorker(s.recordSlots, 0, after, func() {
		if err := s.End(ctx, ending); err != nil {
			s.Warn("failed to record the end of session %.40q: %s", ending.ID, record.ExplainFault(err))
		}
	}, func() {
		for _, c := range calls {
			s.countRunning(c.allowed, -1)
		}

		// Keep the session if it has received another end, call or prompt in the meantime.
		if sess.lastEnd != done {
			return
		}
		sess.lastEnd = nil
		if len(sess.calls) == 0 && sess.lastReport == done {
			delete(s.sessions, ending.ID)
		}
	})

	sess.calls = map[string]*call{}
	sess.lastReport = done
	sess.lastEnd = done
}
