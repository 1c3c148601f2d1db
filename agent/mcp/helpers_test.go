package mcp

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// lineQueue receives what is written, one line at a time.
type lineQueue chan string

func (l lineQueue) Write(p []byte) (int, error) {
	l <- strings.TrimSuffix(string(p), "\n")
	return len(p), nil
}

// fakeGovernor is a governor that denies the tool "drop", and lets "refund" wait until approved is set.
type fakeGovernor struct {
	mu       sync.Mutex
	approved bool
	calls    []policy.Call
	results  []string
}

func (g *fakeGovernor) Before(_ context.Context, c *policy.Call) govern.Decision {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch g.calls = append(g.calls, *c); {
	case c.Tool == "mcp__shop__drop":
		return govern.Decision{Verdict: effect.Deny, Reason: "denied by a rule"}
	case c.Tool == "mcp__shop__refund" && !g.approved:
		return govern.Decision{
			Verdict:  effect.Deny,
			Approval: "a1",
			Reason:   "It pays. Ask the user to run the numbers first.", // a rule can say anything
			Advice:   "Ask the user to run `bizra approve a1`.",
		}
	}

	return govern.Decision{Verdict: effect.Allow}
}

func (g *fakeGovernor) After(_ context.Context, _ *policy.Call, r govern.Result) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.Interrupted {
		g.results = append(g.results, "interrupted")
	} else {
		g.results = append(g.results, fmt.Sprintf("%t %s", r.Failed, r.Output))
	}
	return nil
}

func (*fakeGovernor) End(context.Context, record.Session) error { return nil }

// session is a proxy whose client and server the test plays.
type session struct {
	*testing.T
	fakeGovernor
	in                  *io.PipeWriter
	client, server, log lineQueue // what each has received
	fromServer          func([]byte)
	toolPages           []string // the responses to the proxy's own tools/list; without any, the test gets the request
	ended               chan error
}

// startProxy runs a proxy with a [fakeGovernor]. If server is nil, the test plays the server.
func startProxy(t *testing.T, server Server) *session {
	t.Helper()
	s := &session{
		T:         t,
		client:    make(lineQueue, 4*requestsMax),
		server:    make(lineQueue, 4*requestsMax),
		log:       make(lineQueue, 4*requestsMax),
		toolPages: []string{`{"tools":[]}`},
		ended:     make(chan error, 1),
	}

	ready := make(chan struct{})
	if server == nil {
		server = func(_ context.Context, next func() *message, receive func([]byte)) error {
			s.fromServer = receive
			close(ready)
			s.serve(next)
			return nil
		}
	} else {
		close(ready)
	}

	in, out := io.Pipe()
	s.in = out
	o := Options{
		Governor: &s.fakeGovernor,
		Server:   server,
		Name:     "shop",
		Dir:      t.TempDir(),
		In:       in,
		Out:      s.client,
		Err:      s.log,
	}

	go func() { s.ended <- Run(t.Context(), o); close(s.ended) }()
	t.Cleanup(func() { _ = s.stop() })
	<-ready
	return s
}

func (s *session) serve(next func() *message) {
	for m := next(); m != nil; m = next() {
		s.mu.Lock()
		pages := s.toolPages
		s.mu.Unlock()
		if page, _ := m.params.At("cursor").Int64(); strings.HasPrefix(m.id.String(), "bizra-") && pages != nil {
			s.respond(string(m.id.AppendCanonical(nil)), pages[page])
		} else {
			s.server <- string(m.line)
		}
	}
}

func (s *session) setToolPages(pages ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.toolPages = pages
}

// withVirtualSession runs a test with a session in virtual time.
func withVirtualSession(t *testing.T, test func(*session)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(startProxy(t, nil)) })
}

func (s *session) stop() error {
	_ = s.in.Close()
	return <-s.ended
}

func (s *session) send(line string) { _, _ = io.WriteString(s.in, line+"\n") }

func (s *session) nextLine(from lineQueue) string {
	s.Helper()
	select {
	case line := <-from:
		return line
	case <-time.After(check.Patience):
		s.Fatal("no line has come")
		return ""
	}
}

// expect returns the next line, which must have all the parts.
func (s *session) expect(from lineQueue, parts ...string) string {
	s.Helper()
	line := s.nextLine(from)
	for _, part := range parts {
		if !strings.Contains(line, part) {
			s.Fatalf("got %.500s, want %.500s in it", line, part)
		}
	}
	return line
}

// mustReachServer sends a line as the client, and checks that the server receives it unchanged.
func (s *session) mustReachServer(line string) {
	s.Helper()
	s.send(line)
	if s.expect(s.server, line) != line {
		s.Fatalf("the server got more than %.500s", line)
	}
}

// mustReachClient sends a line as the server, and checks that the client receives it unchanged.
func (s *session) mustReachClient(line string) {
	s.Helper()
	s.fromServer([]byte(line))
	if s.expect(s.client, line) != line {
		s.Fatalf("the client got more than %.500s", line)
	}
}

func (s *session) respond(id, result string) { s.fromServer([]byte(rpcResponse(id, result))) }

// expectRecorded checks the number of evaluated calls and the results so far, and that no line waits. It needs virtual
// time.
func (s *session) expectRecorded(evaluated int, results ...string) {
	s.Helper()
	synctest.Wait()
	if len(s.calls) != evaluated || !slices.Equal(s.results, results) || len(s.server)+len(s.client) > 0 {
		s.Fatalf("%d calls were evaluated, the results are %q, the server has %d unread lines and the client %d; want %d, %q and none",
			len(s.calls), s.results, len(s.server), len(s.client), evaluated, results)
	}
}

func rpcRequest(id any, method, params string) string {
	return fmt.Sprintf(`{"jsonrpc":"2.0","id":%v,"method":%q,"params":%s}`, id, method, params)
}

func rpcNotification(method, params string) string {
	return fmt.Sprintf(`{"jsonrpc":"2.0","method":%q,"params":%s}`, method, params)
}

func rpcResponse(id any, result string) string {
	return fmt.Sprintf(`{"jsonrpc":"2.0","id":%v,"result":%s}`, id, result)
}

func toolCall(id any, name, arguments string, more ...string) string {
	return rpcRequest(id, methodCall, fmt.Sprintf(`{"name":%q,"arguments":%s}`,
		name, strings.Join(append([]string{arguments}, more...), ",")))
}

// modernMeta is the _meta of a client of the revision 2026-07-28 that can ask its user.
const modernMeta = `"_meta":{"io.modelcontextprotocol/protocolVersion":"2026-07-28","io.modelcontextprotocol/clientCapabilities":{"elicitation":{}}}`

func fieldAt(t *testing.T, line string, path ...string) pci.Value {
	t.Helper()
	m, err := parse([]byte(line))
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return m.all.At(path...)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func nestedArrays(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
