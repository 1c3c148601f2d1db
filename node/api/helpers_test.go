package api_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/testregion"
)

const originLine = "test/a"

func configWithOriginLine() api.Config { return api.Config{OriginLine: originLine} }

// configWithTokens returns a configuration in which anonymous senders have no role, and the [fakeBackend]'s token for
// each role.
func configWithTokens() (api.Config, map[auth.Role]string) {
	secrets := map[auth.Role]string{auth.Anonymous: ""}
	for _, role := range auth.Roles() {
		secrets[role] = "bizra_" + role.String()
	}
	return api.Config{OriginLine: originLine, SSO: new(auth.SSO)}, secrets
}

// newServer makes a server over the backend; cfg needs no registry.
func newServer(t testing.TB, f *fakeBackend, cfg api.Config) (*server, *prometheus.Registry) {
	t.Helper()
	registry := prometheus.NewRegistry()
	cfg.Registry = registry
	f.t = t
	if f.ledgers == nil {
		f.ledgers = map[[2]int64]*testregion.Region{}
	}
	if _, fuzz := t.(*testing.F); fuzz {
		f.currentRegion() // a fuzz target may not use t
	}

	s, err := api.New(f, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &server{s, t}, registry
}

// serveAndValidate serves a request without a network, and checks the response against openapi.json.
func serveAndValidate(s *server, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(w, r)
	s.validateResponse(r, w)
	return w
}

// doRequest sends one request without a network. headers alternate names and values.
func doRequest(s *server, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	return serveAndValidate(s, r)
}

// getJSON decodes the response to a request, which must succeed.
func getJSON[T any](t *testing.T, s *server, target string) (decoded T) {
	t.Helper()
	if w := doRequest(s, "GET", target, ""); w.Code != http.StatusOK || json.Unmarshal(w.Body.Bytes(), &decoded) != nil {
		t.Fatalf("GET %s: %d %s, want 200 and a %T", target, w.Code, w.Body, decoded)
	}
	return decoded
}

func mustGetJSON[T any](t interface{ Fatalf(string, ...any) }, s *server, target string) (decoded T) {
	w := doRequest(s, "GET", target, "")
	if err := json.Unmarshal(w.Body.Bytes(), &decoded); err != nil || w.Code != 200 {
		t.Fatalf("GET %s: %d %s (%v)", target, w.Code, w.Body, err)
	}
	return decoded
}

// expectProblem checks that a response is a problem document that says what to do.
func expectProblem(t *testing.T, res *http.Response, body []byte, status int) wire.Problem {
	t.Helper()
	if res.StatusCode != status || res.Header.Get("Content-Type") != wire.MediaProblem {
		t.Fatalf("%d %s: %s; want a problem with status %d",
			res.StatusCode, res.Header.Get("Content-Type"), body, status)
	}

	var p wire.Problem
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&p); err != nil {
		t.Fatalf("problem %s: %v", body, err)
	}
	if p.Status != status || p.Title == "" || p.Detail == "" || p.Type == "" || p.Instance == "" {
		t.Fatalf("problem %s: status, type, title, detail and instance must be filled in", body)
	}
	return p
}

// expectRecordedProblem is [expectProblem] for a recorded response.
func expectRecordedProblem(t *testing.T, w *httptest.ResponseRecorder, status int) wire.Problem {
	t.Helper()
	return expectProblem(t, w.Result(), w.Body.Bytes(), status)
}

// recallMemories returns the texts of a search or, for a path, of a history. It returns the status of a refusal.
func (v visitor) recallMemories(s *server, query string) string {
	method, path := http.MethodPost, "/v1/memories/search"
	if strings.HasPrefix(query, "/") {
		method = http.MethodGet
		path = "/v1/memories" + query
		query = ""
	}

	w := v.send(s, method, path, query, "Content-Type", wire.MediaJSON)
	var decoded struct{ Memories, History []wire.Memory }
	if w.Code != http.StatusOK || json.Unmarshal(w.Body.Bytes(), &decoded) != nil {
		return fmt.Sprint(w.Code)
	}

	var texts []string
	for _, m := range append(decoded.Memories, decoded.History...) {
		texts = append(texts, m.Text)
	}
	return strings.Join(texts, " ")
}

// visitor is the sender of a request.
type visitor struct {
	token        string
	peer         *pci.PrivateKey // connects over libp2p with this key
	host, accept string
}

func (v visitor) send(s *server, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	ctx, end := context.WithCancel(context.Background())
	defer end()

	var local any = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8420}
	if v.peer != nil {
		c := peerConn{key: v.peer.Public()}
		ctx, local = api.ContextOfConn(ctx, c), c
	}

	r := httptest.NewRequestWithContext(context.WithValue(ctx, http.LocalAddrContextKey, local), method, target, strings.NewReader(body))
	r.Host = v.host
	if v.host == "" {
		r.Host = "localhost"
	}

	r.Header.Set("Accept", v.accept)
	if v.token != "" {
		r.Header.Set("Authorization", "Bearer "+v.token)
	}

	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}

	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(cancelOnFlush{w, end}, r)
	return w
}

// peerConn is a stream of libp2p, as far as the server can tell.
type peerConn struct {
	net.Conn
	key [32]byte
}

func (c peerConn) RemoteKey() []byte { return c.key[:] }

func (peerConn) Network() string { return "libp2p" }

func (peerConn) RemoteAddr() net.Addr { return &net.UnixAddr{} }

// cancelOnFlush ends a stream when it has sent something.
type cancelOnFlush struct {
	*httptest.ResponseRecorder
	end func()
}

func (w cancelOnFlush) Flush() { w.end() }

func keyToken(key *pci.PrivateKey) string {
	return strings.TrimPrefix(bearer(key, time.Hour), "Bearer ")
}

// forgedKeyToken returns a key token that names a key, but has a stranger's signature.
func forgedKeyToken(key *pci.PrivateKey) string {
	_, expiryAndSignature, _ := strings.Cut(keyToken(fsmtest.Key("stranger")), ".")
	return fmt.Sprintf("%x.%s", key.Public(), expiryAndSignature)
}

func bearer(key *pci.PrivateKey, valid time.Duration) string { return bearerOf(key, originLine, valid) }

func bearerOf(key *pci.PrivateKey, origin string, valid time.Duration) string {
	token, err := wire.KeyToken(key, origin, time.Now().Add(valid))
	if err != nil {
		panic(err) // the key is in this process
	}
	return "Bearer " + token
}

// signedProof returns a validly signed proof with an action and arbitrary data.
func signedProof(t *testing.T, action string) string {
	t.Helper()
	data, err := pci.FromGo(map[string]any{"n": 1})
	if err != nil {
		t.Fatal(err)
	}
	e, err := pci.Sign(pci.Draft{AgentType: "PAT", AgentID: "agent", Action: action, Data: data, PolicyHash: knownDigest, IhsanScore: 0.99, SNRScore: 0.95, Timestamp: time.Now()}, fsmtest.Key("agent"))
	if err != nil {
		t.Fatal(err)
	}
	return string(e.Canonical())
}

// staticLedger is a ledger that no longer grows.
type staticLedger struct{ machine *fsm.Machine }

func (staticLedger) Changed() <-chan struct{} { return nil }

func (l staticLedger) View() (*fsm.View, error) { return l.machine.View() }

// newCallIndex returns an index of calls that follows a region.
func newCallIndex(t *testing.T, r *testregion.Region) *callindex.Index {
	t.Helper()
	x, err := callindex.Open(t.Context(), filepath.Join(t.TempDir(), "x.db"))
	if err != nil {
		t.Fatal(err)
	}

	var following sync.WaitGroup
	following.Go(func() { x.Follow(t.Context(), staticLedger{r.Machine}, func(err error) { t.Log(err) }) })
	t.Cleanup(func() {
		following.Wait()
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	})

	return x
}

func counterValue(t *testing.T, reg *prometheus.Registry, name string) float64 {
	return labeledCounterValue(t, reg, name, "", "")
}

// labeledCounterValue reads a counter from the registry, as a scrape would.
func labeledCounterValue(t *testing.T, reg *prometheus.Registry, name, label, value string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			if label == "" {
				return m.GetCounter().GetValue()
			}
			for _, l := range m.GetLabel() {
				if l.GetName() == label && l.GetValue() == value {
					return m.GetCounter().GetValue()
				}
			}
		}
	}

	t.Fatalf("no metric %s{%s=%q}", name, label, value)
	return 0
}

// serveInSynctest runs test in a synctest bubble, with a server that listens on in-memory pipes.
func serveInSynctest(t *testing.T, f *fakeBackend, cfg api.Config, test func(t *testing.T, l *pipeListener, s *api.Server)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s, _ := newServer(t, f, cfg)
		l, served := newPipeListener(), make(chan error)
		go func() { served <- s.Serve(l) }()
		test(t, l, s.Server)
		if err := s.Shutdown(t.Context()); err != nil {
			t.Errorf("shut down: %v", err)
		}
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
}

// pipeListener is a network without the kernel, so that its deadlines use virtual time.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error { l.once.Do(func() { close(l.closed) }); return nil }

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "pipe"} }

// dial returns the client's end of a new connection.
func (l *pipeListener) dial() (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
		return nil, errors.Join(net.ErrClosed, near.Close(), far.Close())
	}
}

func newPipeListener() *pipeListener {
	return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func mustDial(t *testing.T, l *pipeListener) net.Conn {
	t.Helper()
	c, err := l.dial()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// roundTripRaw sends text unchanged and reads one response.
func roundTripRaw(t *testing.T, c net.Conn, text string) (*http.Response, []byte) {
	t.Helper()
	go func() { _, _ = io.WriteString(c, text) }()
	res, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("read the response: %v", err)
	}

	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatalf("read the body: %v", err)
	}
	return res, body
}

// timedGet sends one GET on a new connection and returns the time until the response.
func timedGet(t *testing.T, l *pipeListener, target string, headers ...string) (*http.Response, []byte, time.Duration) {
	t.Helper()
	began := time.Now()
	text := "GET " + target + " HTTP/1.1\r\nHost: x\r\nConnection: close\r\n" + strings.Join(headers, "")
	res, body := roundTripRaw(t, mustDial(t, l), text+"\r\n")
	return res, body, time.Since(began)
}
