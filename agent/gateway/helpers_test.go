package gateway

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	pathChat     = "/v1/chat/completions"
	pathCount    = "/v1/messages/count_tokens"
	pathMessages = "/v1/messages"
	chatResponse = `{"choices":[{"index":0,"message":{"role":"assistant","content":"hi"},"finish_reason":"stop"}],"usage":{"prompt_tokens":70,"completion_tokens":3}}`
	backendKey   = "key-of-the-backend"

	streamStart      = "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"usage\":{\"input_tokens\":70}}}\n\n"
	streamFirstToken = "event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"index\":0,\"delta\":{\"type\":\"text_delta\",\"text\":\"hi\"}}\n\n"
	streamEnd        = "event: message_delta\ndata: {\"type\":\"message_delta\",\"delta\":{\"stop_reason\":\"end_turn\"},\"usage\":{\"output_tokens\":3}}\n\nevent: message_stop\ndata: {\"type\":\"message_stop\"}\n\n"
	streamOverloaded = "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\",\"message\":\"Overloaded\"}}\n\n"
)

// TestMain gives the tests an empty home directory. For a call such as `rm -rf ~`, the guard would otherwise list the
// files of the developer's own.
func TestMain(m *testing.M) {
	home := check.Must(os.MkdirTemp("", "gateway-home"))
	defer os.RemoveAll(home)
	if err := os.Setenv("HOME", home); err != nil {
		panic(err)
	}
	m.Run()
}

func requestBody(model, extraFields string) string {
	return fmt.Sprintf(`{"model":%q,%s"messages":[{"role":"user","content":"hello"}]}`, model, extraFields)
}

// fakeBackend is a backend with the model "m". It records all requests except GET, which lists the model.
type fakeBackend struct {
	url string

	mu       sync.Mutex
	requests []*http.Request
	bodies   []string
}

func newFakeBackend(t *testing.T, handler http.HandlerFunc) *fakeBackend {
	t.Helper()
	b := &fakeBackend{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, `{"data":[{"id":"m"}]}`)
			return
		}
		body, _ := io.ReadAll(r.Body)
		b.mu.Lock()
		b.requests, b.bodies = append(b.requests, r), append(b.bodies, string(body))
		b.mu.Unlock()
		handler(w, r)
	}))
	t.Cleanup(s.Close)
	b.url = s.URL
	return b
}

func (b *fakeBackend) received() (requests []*http.Request, bodies []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.requests, b.bodies
}

func (b *fakeBackend) requestCount() int {
	requests, _ := b.received()
	return len(requests)
}

func respondWith(status int, body string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		for i := 0; i < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

func streamEvents(events string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		respondWith(http.StatusOK, events, "Content-Type", "text/event-stream")(w, r)
		_ = http.NewResponseController(w).Flush()
	}
}

// harness is a gateway on a free port, and a client with a token. No region takes its records.
type harness struct {
	*gateway
	t           *testing.T
	url, secret string
	client      *http.Client
	stop        func()
}

// newHome returns a home with a models.yaml. It replaces KEY with a file that contains backendKey.
func newHome(t *testing.T, config string) *homedir.Home {
	t.Helper()
	dir, key := t.TempDir(), filepath.Join(t.TempDir(), "key")
	home, err := homedir.Open(dir)
	noError(t, err)
	noError(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{"unix:///nonexistent"} }))
	noError(t, os.WriteFile(key, []byte(backendKey), 0o600))
	noError(t, os.WriteFile(filepath.Join(dir, settings.FileModels), []byte(strings.ReplaceAll(config, "KEY", "file:"+key)), 0o600))
	return home
}

func newHarness(t *testing.T, config string, args ...any) *harness {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	noError(t, err)
	home := newHome(t, fmt.Sprintf(config, args...))
	h := &harness{
		gateway: newGateway(home, govern.New(home)),
		t:       t,
		url:     "http://" + l.Addr().String(),
	}

	h.client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: check.Patience}
	h.secret, h.stop = h.newToken(""), h.serve(t.Context(), l, slog.New(slog.DiscardHandler))
	var draining sync.WaitGroup
	draining.Go(func() { _ = h.governor.Drain(t.Context(), func(error) {}) }) // otherwise each call would look for the region
	t.Cleanup(func() {
		h.stop()
		draining.Wait()
	})
	return h
}

// allowStorage replaces the client's token by one with [Token.SharedStorage].
func (h *harness) allowStorage() {
	h.t.Helper()
	secret, err := AddToken(h.home, &Token{Agent: "storer", Dir: h.t.TempDir(), SharedStorage: true})
	noError(h.t, err)
	h.secret = secret
}

// newFallbackHarness returns a gateway whose alias "both" leads to a, and then to b.
func newFallbackHarness(t *testing.T, a, b *fakeBackend) *harness {
	t.Helper()
	return newHarness(t, `
backends:
  a: {tier: pool, url: %q, key: "KEY", models: {m: {}}}
  b: {tier: edge, url: %q}
aliases: {both: [a, b]}`, a.url, b.url)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (h *harness) newToken(passthrough string) string {
	h.t.Helper()
	secret, err := AddToken(h.home, &Token{Agent: "shop", Dir: h.t.TempDir(), Passthrough: passthrough})
	noError(h.t, err)
	return secret
}

// send sends a request, a GET if it has no body. header has names and values, which may replace the token.
func (h *harness) send(ctx context.Context, path, body string, header ...string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, map[bool]string{true: http.MethodGet, false: http.MethodPost}[body == ""], h.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+h.secret)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	r.Host = r.Header.Get("Host")
	return h.client.Do(r)
}

// expectStatus sends a request, checks the status, and returns the response.
func (h *harness) expectStatus(status int, path, body string, header ...string) (string, http.Header) {
	h.t.Helper()
	response, err := h.send(h.t.Context(), path, body, header...)
	noError(h.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != status {
		h.t.Fatalf("%s with %.100q and %q: status %d, %.300s, error %v; want status %d",
			path, body, header, response.StatusCode, text, err, status)
	}
	return string(text), response.Header
}

// awaitRecord waits for a record with a result, and returns it. The id "" selects the latest one.
func (h *harness) awaitRecord(id string) (found *store.LogLine) {
	h.t.Helper()
	check.Eventually(h.t, check.Patience, "the log has the result of "+id, func() bool {
		for r, err := range h.home.Store.Records() {
			if err == nil && (r.ID == id || id == "") {
				found = r
				return r.Result != ""
			}
		}
		return false
	})

	return found
}

// expectNotStored checks that no file of the home contains any of the values.
func (h *harness) expectNotStored(values ...string) {
	h.t.Helper()
	h.stop()
	noError(h.t, filepath.WalkDir(h.home.Dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil //nolint:nilerr // the submitter has deleted a temporary file
		}
		content, _ := os.ReadFile(path) // likewise
		for _, value := range values {
			if strings.Contains(path+string(content), value) {
				h.t.Errorf("%s contains %s", path, value)
			}
		}
		return nil
	}))
}

func newSingleBackendHarness(t *testing.T, handler http.HandlerFunc) (*harness, *fakeBackend) {
	t.Helper()
	b := newFakeBackend(t, handler)
	return newHarness(t, "backends: {b: {tier: edge, url: %q}}\naliases: {fast: [b]}", b.url), b
}

func compress(t testing.TB, encoding, text string) string {
	t.Helper()
	var b bytes.Buffer
	var w io.WriteCloser
	switch encoding {
	case "gzip":
		w, _ = gzip.NewWriterLevel(&b, gzip.BestSpeed)
	case "zstd":
		w, _ = zstd.NewWriter(&b, zstd.WithEncoderLevel(zstd.SpeedFastest))
	default:
		return text
	}

	if _, err := io.WriteString(w, text); err != nil || w.Close() != nil {
		t.Fatal("cannot compress")
	}
	return b.String()
}
