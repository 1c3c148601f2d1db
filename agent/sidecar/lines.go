package sidecar

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/lineio"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
)

const (
	runningMax   = 10_000    // calls without a result; a further one is denied
	sessionsMax  = 10_000    // then an idle one is ended
	heldBytesMax = 256 << 20 // of the running calls, and again of the requests at work
	workingMax   = 1000      // requests at work; then the input waits
	parallelMax  = 32        // decisions at a time, and again records; each holds open files
	stopAfter    = 3 * time.Second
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
	defer context.AfterFunc(signaled, func() { time.AfterFunc(stopAfter, stop) })()
	g := Open(ctx, os.Stderr, opts)
	serve(ctx, g, os.Stdin, os.Stdout)
	return g.Close(ctx)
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
	sessions              map[string]*session
	running, runningBytes int
	working, workingBytes int
	judging, recording    chan struct{} // semaphores; they are separate so that results never keep a decision waiting
	fetching              chan struct{} // likewise, for bundles
	done                  chan func()
	answers               []answer // not yet written
}

// session has the newest requests of a session that later ones must wait for. Each channel is closed when its request
// is done.
type session struct {
	record.Session
	calls    map[string]*call
	reported chan struct{} // prompt, finish or end
	ended    chan struct{} // end
}

// call is a call from its first begin until it is denied or recorded.
type call struct {
	last    chan struct{}  // its newest request
	allowed *request       // the begin that lets it run; it belongs to the request at work
	ticket  *record.Ticket // of that begin; may be nil
}

// serve handles requests until the input or the context ends. Then it ends all sessions.
// It cannot interrupt a read or a write, so after the end of the context those goroutines last until the process exits.
func serve(ctx context.Context, g governor, in io.Reader, out io.Writer) {
	srv := &server{
		governor: g, sessions: map[string]*session{}, done: make(chan func()),
		judging: make(chan struct{}, parallelMax), recording: make(chan struct{}, parallelMax),
		fetching: make(chan struct{}, parallelMax),
	}

	requests := make(chan *request)
	answers := make(chan answer)
	written := make(chan struct{})
	go read(ctx, in, requests)
	go write(out, answers, written)

	stopped := ctx.Done()
	work := context.WithoutCancel(ctx)
	for requests != nil || srv.hasWork(stopped != nil) {
		// After the end of the input, the sessions end as soon as no request is being handled.
		if requests == nil && srv.working == 0 {
			for _, open := range srv.sessions {
				srv.end(work, open)
			}
		}

		// A nil channel turns its case off: nothing is read at a limit, and nothing is sent without an answer.
		next := requests
		first := answer{}
		send := chan answer(nil)
		if srv.working+len(srv.answers) >= workingMax || srv.workingBytes >= heldBytesMax {
			next = nil
		}
		if len(srv.answers) > 0 {
			first = srv.answers[0]
			send = answers
		}

		select {
		case r, ok := <-next:
			if ok {
				srv.handle(work, r)
			} else {
				requests = nil
			}
		case then := <-srv.done:
			then()
		case send <- first:
			srv.answers = srv.answers[1:]
		case <-stopped:
			requests = nil
			stopped = nil
		}
	}

	close(answers)
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// hasWork reports whether anything is left to do after the last request. Answers count only while they are wanted.
func (s *server) hasWork(answersWanted bool) bool {
	if s.working > 0 || len(s.sessions) > 0 {
		return true
	}
	return answersWanted && len(s.answers) > 0
}

func read(ctx context.Context, from io.Reader, requests chan<- *request) {
	defer close(requests)

	in := bufio.NewReaderSize(from, 64<<10)
	for err := error(nil); err == nil; {
		var line []byte
		line, err = lineio.ReadLine(in, lineBytesMax)
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		select {
		case requests <- parse(bytes.TrimSuffix(line, []byte("\n"))):
		case <-ctx.Done():
			return
		}
	}
}

func write(to io.Writer, answers <-chan answer, written chan<- struct{}) {
	defer close(written)
	out := json.NewEncoder(to)
	for a := range answers {
		_ = out.Encode(a) // without an answer the call does not run, and the results of other calls may still arrive
	}
}

func (s *server) handle(ctx context.Context, req *request) {
	open := s.sessions[req.call.Session]
	switch {
	case req.op == "finish":
		s.finish(ctx, open, req)
	case req.op == "prompt":
		s.prompt(ctx, open, req)
	case req.op == "end" && req.fault != nil:
		s.Warn("ignoring an end request: %v", req.fault)
	case req.op == "end":
		if open == nil { // an earlier process may have left calls of the session
			open = s.open(ctx, &req.call)
		}
		s.end(ctx, open)
	case req.fault != nil:
		s.deny(req, "bizra failed to parse this request: %v", req.fault)
	case req.op == "bundle":
		s.fetchBundle(ctx, open, req)
	case req.op == "mask":
		s.answers = append(s.answers, answer{ID: req.id, Decision: "masked", Text: secret.Mask(req.text)})
	case s.running >= runningMax || s.runningBytes+req.size > heldBytesMax:
		s.deny(req, "too many unfinished calls (%d calls, %d bytes): send finish for each call that ran",
			s.running, s.runningBytes)
	default:
		if open == nil {
			open = s.open(ctx, &req.call)
		}
		s.begin(ctx, open, req)
	}
}

func (s *server) deny(r *request, format string, args ...any) {
	s.answers = append(s.answers, answer{ID: r.id, Decision: "deny", Reason: fmt.Sprintf(format, args...)})
}

// start runs work in a goroutine, after some earlier requests. Then the goroutine of serve calls then, and closes the
// returned channel.
func (s *server) start(slots chan struct{}, size int, after []chan struct{}, work, then func()) chan struct{} {
	s.working++
	s.workingBytes += size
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
		s.done <- func() {
			s.working--
			s.workingBytes -= size
			then()
			close(done)
		}
	}()

	return done
}

// open adds a session. If there are too many, it ends one without calls; its next call would begin a new turn.
func (s *server) open(ctx context.Context, c *policy.Call) *session {
	if len(s.sessions) >= sessionsMax {
		for _, other := range s.sessions {
			if len(other.calls) == 0 && other.ended == nil {
				s.end(ctx, other)
				break
			}
		}
	}
	s.sessions[c.Session] = &session{Session: record.Session{Agent: c.Agent, ID: c.Session}, calls: map[string]*call{}}
	return s.sessions[c.Session]
}

// begin evaluates a call. It waits for the session's prompts and results, because the call's targets may come from
// them. It waits for a finish of the same call, because otherwise one approval could let the call run twice.
func (s *server) begin(ctx context.Context, open *session, req *request) {
	open.Agent = req.call.Agent
	open.Dir = req.call.Dir
	state := open.calls[req.call.ID]
	if state == nil {
		state = &call{}
		open.calls[req.call.ID] = state
	}

	s.count(req, 1)
	var decision govern.Decision
	var this chan struct{}
	judge := func() { decision = s.Before(ctx, &req.call) }
	this = s.start(s.judging, req.size, []chan struct{}{open.reported, state.last}, judge, func() {
		reply := answer{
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

		over := req
		switch {
		case decision.Approval != "":
			reply.Decision = "wait"
		case req.call.CheckOnly && decision.Verdict == effect.Allow:
			reply.Decision = "ready"
		case req.call.CheckOnly:
			reply.Decision = "undecided"
		case decision.Verdict == effect.Allow:
			reply.Decision = "allow"
			over = state.allowed
			state.allowed = req
			state.ticket = cmp.Or(decision.Ticket, state.ticket) // a repeated begin shares the first one's entry
			if state.ticket != nil {
				reply.Earlier = state.ticket.Earlier
			}
		}

		s.answers = append(s.answers, reply)
		s.count(over, -1)
		open.forget(req.call.ID, state, this)
	})

	state.last = this
}

// fetchBundle responds with the bundle of a running call. No other request waits for it.
func (s *server) fetchBundle(ctx context.Context, open *session, req *request) {
	var running *call
	if open != nil {
		running = open.calls[req.call.ID]
	}
	if running == nil || running.allowed == nil {
		s.deny(req, "call %.40q is not running: get its bundle before the tool returns", req.call.ID)
		return
	}

	ticket := running.ticket
	var bundle []byte
	var err error
	s.start(s.fetching, req.size, nil, func() { bundle, err = s.Bundle(ctx, ticket) }, func() {
		if err != nil {
			s.deny(req, "bizra has no bundle for this call: %v", err)
			return
		}
		s.answers = append(s.answers, answer{ID: req.id, Decision: "bundle", Text: string(bundle)})
	})
}

// count adds a begin to the running calls, or with -1 removes it. r may be nil.
func (s *server) count(r *request, sign int) {
	if r != nil {
		s.running += sign
		s.runningBytes += sign * r.size
	}
}

// forget forgets a call after a request, unless the call runs or has a later request.
func (open *session) forget(id string, c *call, done chan struct{}) {
	if c.allowed == nil && c.last == done && open.calls[id] == c {
		delete(open.calls, id)
	}
}

// prompt passes on what a person wrote. Without it, their targets may only cause more questions.
func (s *server) prompt(ctx context.Context, open *session, r *request) {
	if r.fault != nil {
		s.Warn("ignoring a prompt: %v", r.fault)
		return
	}
	if open == nil {
		open = s.open(ctx, &r.call)
	}

	conversation := record.Session{ID: cmp.Or(r.call.Conversation, r.call.Session)}
	open.reported = s.start(s.recording, r.size, []chan struct{}{open.reported}, func() {
		if err := s.Prompt(ctx, conversation, r.prompt); err != nil {
			s.Warn("ignoring a prompt: %s", record.Explain(err))
		}
	}, func() {})
}

const notRunning = "ignoring finish for call %.40q: no begin was allowed for this session and call, " +
	"or the call has already finished"

// finish records a result. The results of a session keep their order.
func (s *server) finish(ctx context.Context, open *session, r *request) {
	if r.fault != nil { // the call has run all the same
		s.Warn("failed to record the output of call %.40q: %v", r.call.ID, r.fault)
		r.result.Output = []byte(`"(bizra could not read the output)"`)
		r.result.Unread = true
	}
	if open == nil || open.calls[r.call.ID] == nil {
		s.Warn(notRunning, r.call.ID)
		return
	}

	r.result.Warn = func(text string) { s.Warn("%s", text) }
	c := open.calls[r.call.ID]
	var this chan struct{}
	this = s.start(s.recording, r.size, []chan struct{}{open.reported, c.last}, func() {
		if c.allowed == nil {
			s.Warn(notRunning, r.call.ID)
		} else if err := s.After(ctx, &c.allowed.call, r.result); err != nil {
			s.Warn("failed to record the result of call %.40q: %s", r.call.ID, record.Explain(err))
		}
	}, func() {
		s.count(c.allowed, -1)
		c.allowed = nil
		c.ticket = nil
		open.forget(r.call.ID, c, this)
	})

	c.last = this
	open.reported = this
}

// end ends a session after all its earlier requests. Later ones wait for it.
func (s *server) end(ctx context.Context, open *session) {
	calls := open.calls
	ending := open.Session
	after := []chan struct{}{open.reported}
	for _, c := range calls {
		after = append(after, c.last)
	}

	var this chan struct{}
	this = s.start(s.recording, 0, after, func() {
		if err := s.End(ctx, ending); err != nil {
			s.Warn("failed to record the end of session %.40q: %s", ending.ID, record.Explain(err))
		}
	}, func() {
		for _, c := range calls {
			s.count(c.allowed, -1)
		}
		if open.ended != this {
			return
		}
		open.ended = nil
		if len(open.calls) == 0 && open.reported == this {
			delete(s.sessions, ending.ID)
		}
	})

	open.calls = map[string]*call{}
	open.reported = this
	open.ended = this
}
