package gateway

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/bizra/bizra/test/kit/check"
)

func oneBackend(t *testing.T, answer http.HandlerFunc) (*harness, *standIn) {
	t.Helper()
	b := newStandIn(t, answer)
	return newHarness(t, "backends: {b: {tier: edge, url: %q}}\naliases: {fast: [b]}", b.url), b
}

func TestGatewayRefusesStrangersAndUnknownPaths(t *testing.T) {
	h, b := oneBackend(t, answers(http.StatusOK, chatAnswer))
	q := question("m", "")
	for _, c := range []struct {
		status     int
		path, body string
		header     []string
	}{
		{403, pathChat, q, []string{"Host", "rebound.example:8410"}},
		{403, pathChat, q, []string{"Host", "127.0.0.1.rebound.example"}},
		{403, pathChat, q, []string{"Origin", "https://page.example"}},
		{403, pathChat, q, []string{"Origin", "http://localhost:3000"}},
		{403, pathChat, q, []string{"Origin", "null"}},
		{401, pathChat, q, []string{"Authorization", ""}},
		{401, pathChat, q, []string{"Authorization", "Bearer " + h.secret + "A"}},
		{401, pathChat, q, []string{"Authorization", "Bearer " + digestOf(h.secret)}},
		{401, "/v1/models", "", []string{"Authorization", ""}},
		{404, pathChat, "", nil},
		{404, "/v1/completions", q, nil},
		{404, "/chat/completions", q, nil},
		{404, "/v1/messages/batches", q, nil},
		{404, "/v1/responses/resp_1/input_items", "", nil},
		{404, "/v1/conversations/c/items", "", nil},
		{404, "/v1/conversations/c%252Fitems", "", nil},
		{404, "/v1/files", "", nil},
		{404, "/v1/files/", "", nil},
		{404, "/v1/files/..", "", nil},
		{404, "/v1/files/%3F", "", nil},
		{404, "/v1/files//content", "", nil},
		{404, "/v1/models/unknown", "", nil},
		{404, "/v1/messages/../../slots", q, nil},
		{404, pathCount + "/count_tokens", q, nil},
		{404, pathChat, question("https://elsewhere.example/m", ""), nil},
		{426, "/v1/responses", "", []string{"Upgrade", "websocket", "Connection", "Upgrade"}},
		{400, pathChat, question("m", `"model":"other",`), nil},
		{400, pathChat, q, []string{"Content-Encoding", "br"}},
		{400, pathChat, q, []string{HeaderSession, strings.Repeat("s", sessionBytesMax+1)}},
		{400, pathChat, q, []string{HeaderSession, h.secret}},
	} {
		if text, header := h.expect(c.status, c.path, c.body, c.header...); !strings.HasPrefix(text, `{"error":{`) || header.Get("X-Should-Retry") != "false" {
			t.Errorf("%+v: the answer is %s with %v, want an error in OpenAI's format that is not retried",
				c, text, header)
		}
	}

	if text, _ := h.expect(404, "/v1/complete", q, "Anthropic-Version", "2023-06-01"); !strings.Contains(text, `"type":"error"`) {
		t.Errorf("a client of Anthropic gets %s, want its own format", text)
	}
	if b.count() != 0 {
		t.Errorf("%d refused requests reached the backend", b.count())
	}

	h.expect(200, pathChat, q, "Host", "localhost:8410")
	h.expect(200, pathChat, q, "Authorization", "", "X-Api-Key", h.secret)
	h.expect(200, pathChat, q, "Authorization", "Bearer other", HeaderToken, h.secret)
	if text, _ := h.expect(200, "/v1/models?limit=9", ""); !strings.Contains(text, `"id":"fast"`) || !strings.Contains(text, `"id":"m"`) || !strings.Contains(text, `"id":"b/m"`) {
		t.Errorf("the models are %s, want the alias and the names of the model", text)
	}
}

func TestTokensAreDigestsAndCanBeRevoked(t *testing.T) {
	h, _ := oneBackend(t, answers(http.StatusOK, chatAnswer))
	home := h.home.Dir
	first, other := Tokens(home)[0], h.newToken("")
	_, header := h.expect(200, pathChat, question("m", ""))
	if r := h.recorded(header.Get(HeaderProof)); r.Agent != "shop" || r.Dir != first.Dir || r.Model.Tier != "edge" || r.Response.InputTokens != 70 || r.Response.OutputTokens != 3 {
		t.Errorf("the record is %+v with %+v, want the token's agent and folder, and the backend's counts", r, r.Response)
	}
	noError(t, RevokeToken(home, first.ID))
	h.expect(401, pathChat, question("m", ""))
	h.expect(200, pathChat, question("m", ""), "Authorization", "Bearer "+other)
	if RevokeToken(home, first.ID) == nil {
		t.Error("a token was revoked twice")
	}
	h.expectNotStored(h.secret, other)

	if _, err := AddToken(h.home, &Token{Agent: "shop", Dir: filepath.Join(home, "missing")}); err == nil {
		t.Error("a token was made for a folder that does not exist")
	}
	for i := range tokensMax - 2 {
		noError(t, os.WriteFile(filepath.Join(home, dirTokens, fmt.Sprint(i)), []byte("{}"), 0o600))
	}
	h.newToken("")
	if _, err := AddToken(h.home, &Token{Agent: "shop", Dir: home}); err == nil {
		t.Errorf("more than %d tokens were made", tokensMax)
	}
}

func TestBackendGetsTheClientsBytes(t *testing.T) {
	h, b := oneBackend(t, answers(http.StatusOK, chatAnswer))
	const start = "{ \"tools\":[{\"input_schema\":{\"z\":1.0,\"model\":\"fast\",\"a\":\"\\u00e9<\"}},{\"name\":\"a\"}],\n\t\"model\" : %q, \"messages\":[{\"role\":\"user\",\"content\":\"1\"}"
	for _, path := range []string{
		pathChat, "/v1/responses", "/v1/embeddings", pathMessages + "?beta=true", pathCount + "?beta=true",
	} {
		for _, rest := range []string{"]}", `,{"role":"assistant","content":"2"},{"role":"user","content":"3"}] }`} { // two turns
			for _, model := range []string{"m", "fast"} {
				text, _ := h.expect(200, path, fmt.Sprintf(start, model)+rest)
				requests, bodies := b.received()
				if last, want := len(bodies)-1, fmt.Sprintf(start, "m")+rest; bodies[last] != want || requests[last].RequestURI != path || text != chatAnswer {
					t.Errorf("%s: the backend got %s at %s, want %s; the client got %s",
						path, bodies[last], requests[last].RequestURI, want, text)
				}
			}
		}
	}
}

func compressed(t testing.TB, encoding, text string) string {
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

func TestLimitAppliesToTheDecodedRequest(t *testing.T) {
	h, b := oneBackend(t, answers(http.StatusOK, chatAnswer))
	largest := question("m", `"pad":"`+strings.Repeat("a", bodyBytesMax-len(question("m", `"pad":"",`)))+`",`)
	for encoding, body := range map[string]string{"": largest, "gzip": question("m", ""), "zstd": question("m", "")} {
		h.expect(200, pathChat, compressed(t, encoding, body), "Content-Encoding", encoding)
		if requests, bodies := b.received(); bodies[len(bodies)-1] != body || requests[len(bodies)-1].Header.Get("Content-Encoding") != "" {
			t.Errorf("with the encoding %q, the backend did not get the decoded request", encoding)
		}
		if text, _ := h.expect(413, pathMessages, compressed(t, encoding, largest+" "), "Content-Encoding", encoding); !strings.Contains(text, "request_too_large") {
			t.Errorf("with the encoding %q, one byte more gives %s", encoding, text)
		}
	}

	// Python's clients read nothing before they have sent everything.
	h.expect(413, pathMessages, largest+largest[:bodyBytesMax/2])
	check.Eventually(t, check.Patience, "all memory is given back", func() bool {
		return h.bodies.TryAcquire(bodiesBytesMax)
	})
}

func FuzzRequestBody(f *testing.F) {
	for _, encoding := range []string{"", "gzip", "zstd"} {
		f.Add(encoding, compressed(f, encoding, question("m", "")))
	}
	f.Fuzz(func(t *testing.T, encoding, body string) {
		plain, err := readBody(http.Header{"Content-Encoding": {encoding}}, strings.NewReader(body), 0)
		if len(plain) > bodyBytesMax || encoding == "" && (err != nil || string(plain) != body) {
			t.Errorf("the body has %d bytes, and the error is %v", len(plain), err)
		}
	})
}

func TestRequestsAndTheirMemoryAreLimited(t *testing.T) {
	h, b := oneBackend(t, answers(http.StatusOK, chatAnswer))
	q := question("m", "")
	noError(t, h.requests.Acquire(t.Context(), requestsMax))
	if _, header := h.expect(429, pathChat, q); header.Get("Retry-After") == "" {
		t.Error("a full gateway does not say when to try again")
	}

	h.requests.Release(1)
	noError(t, h.bodies.Acquire(t.Context(), bodiesBytesMax-int64(len(q))+1))
	done := make(chan error)
	go func() {
		response, err := h.open(t.Context(), pathChat, q)
		if err == nil {
			err = response.Body.Close()
		}
		done <- err
	}()

	check.Eventually(t, check.Patience, "the request waits for memory", func() bool { return !h.bodies.TryAcquire(0) })
	before := b.count()
	h.bodies.Release(1)
	h.requests.Release(requestsMax - 1)
	if err := <-done; err != nil || before != 0 || b.count() != 1 {
		t.Errorf("the backend got %d requests without memory, and %d with it; the error is %v", before, b.count(), err)
	}

	h.expect(200, pathChat, q, "X-Long", strings.Repeat("a", headerBytesMax-1000))
	response, err := h.open(t.Context(), pathChat, q, "X-Long", strings.Repeat("a", headerBytesMax+4096)) // net/http adds that much
	noError(t, err)
	_ = response.Body.Close()
	if response.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("headers above the limit give the status %d", response.StatusCode)
	}
}

func TestSessionsAreNamedAndEnded(t *testing.T) {
	h, _ := oneBackend(t, answers(http.StatusOK, chatAnswer))
	for want, header := range map[string][]string{
		"own":    {HeaderSession, "own", "X-Claude-Code-Session-Id", "claude"},
		"claude": {"X-Claude-Code-Session-Id", "claude"},
		"codex":  {"session-id", "codex"},
		"older":  {"session_id", "older"},

		Tokens(h.home.Dir)[0].ID + "-": nil,
	} {
		_, got := h.expect(200, pathChat, question("m", ""), header...)
		if r := h.recorded(got.Get(HeaderProof)); !strings.HasPrefix(r.Session, want) {
			t.Errorf("with %q, the session is %s, want %s", header, r.Session, want)
		}
	}
	h.stop()
	s, idle := &h.sessions, time.Now().Add(-sessionIdle)
	for key := range s.open {
		if key.id == "own" || key.id == "claude" {
			s.open[key] = sessionUse{map[string]int{"claude": 1}[key.id], idle}
		}
	}
	before, err := h.home.Status()
	noError(t, err)
	s.end(t.Context(), h.governor, sessionIdle)
	if after, err := h.home.Status(); err != nil || len(s.open) != 4 || len(after.Unsent) != len(before.Unsent)+1 {
		t.Errorf("%d sessions are open, and the outbox went from %+v to %+v (%v); want the end of the idle one only",
			len(s.open), before, after, err)
	}
	for i := range sessionsMax - 4 {
		s.count(sessionKey{id: fmt.Sprint(i)}, 1)
	}
	for _, want := range []int{sessionsMax, sessionsMax + 1 - 3} {
		s.end(t.Context(), h.governor, sessionIdle)
		if len(s.open) != want {
			t.Errorf("%d sessions are open, want %d", len(s.open), want)
		}
		s.count(sessionKey{id: "one more"}, 1)
	}
}
