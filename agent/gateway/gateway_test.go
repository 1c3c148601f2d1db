package gateway

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestGateway_RejectsUnauthorizedAndInvalidRequests(t *testing.T) {
	h, b := newSingleBackendHarness(t, respondWith(http.StatusOK, chatResponse))
	q := requestBody("m", "")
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
		{404, pathChat, requestBody("https://elsewhere.example/m", ""), nil},
		{426, "/v1/responses", "", []string{"Upgrade", "websocket", "Connection", "Upgrade"}},
		{400, pathChat, requestBody("m", `"model":"other",`), nil},
		{400, pathChat, q, []string{"Content-Encoding", "br"}},
		{400, pathChat, q, []string{HeaderSession, strings.Repeat("s", sessionBytesMax+1)}},
		{400, pathChat, q, []string{HeaderSession, h.secret}},
	} {
		if text, header := h.expectStatus(c.status, c.path, c.body, c.header...); !strings.HasPrefix(text, `{"error":{`) || header.Get("X-Should-Retry") != "false" {
			t.Errorf("%+v: the answer is %s with %v, want an error in OpenAI's format that is not retried",
				c, text, header)
		}
	}

	if text, _ := h.expectStatus(404, "/v1/complete", q, "Anthropic-Version", "2023-06-01"); !strings.Contains(text, `"type":"error"`) {
		t.Errorf("a client of Anthropic gets %s, want its own format", text)
	}
	if b.requestCount() != 0 {
		t.Errorf("%d refused requests reached the backend", b.requestCount())
	}

	h.expectStatus(200, pathChat, q, "Host", "localhost:8410")
	h.expectStatus(200, pathChat, q, "Authorization", "", "X-Api-Key", h.secret)
	h.expectStatus(200, pathChat, q, "Authorization", "Bearer other", HeaderToken, h.secret)
	if text, _ := h.expectStatus(200, "/v1/models?limit=9", ""); !strings.Contains(text, `"id":"fast"`) || !strings.Contains(text, `"id":"m"`) || !strings.Contains(text, `"id":"b/m"`) {
		t.Errorf("the models are %s, want the alias and the names of the model", text)
	}
}

func TestGateway_ForwardsBodyUnchanged(t *testing.T) {
	h, b := newSingleBackendHarness(t, respondWith(http.StatusOK, chatResponse))
	const start = "{ \"tools\":[{\"input_schema\":{\"z\":1.0,\"model\":\"fast\",\"a\":\"\\u00e9<\"}},{\"name\":\"a\"}],\n\t\"model\" : %q, \"messages\":[{\"role\":\"user\",\"content\":\"1\"}"
	for _, path := range []string{
		pathChat, "/v1/responses", "/v1/embeddings", pathMessages + "?beta=true", pathCount + "?beta=true",
	} {
		for _, rest := range []string{"]}", `,{"role":"assistant","content":"2"},{"role":"user","content":"3"}] }`} { // two turns
			for _, model := range []string{"m", "fast"} {
				text, _ := h.expectStatus(200, path, fmt.Sprintf(start, model)+rest)
				requests, bodies := b.received()
				if last, want := len(bodies)-1, fmt.Sprintf(start, "m")+rest; bodies[last] != want || requests[last].RequestURI != path || text != chatResponse {
					t.Errorf("%s: the backend got %s at %s, want %s; the client got %s",
						path, bodies[last], requests[last].RequestURI, want, text)
				}
			}
		}
	}
}

func TestGateway_LimitsDecompressedBody(t *testing.T) {
	h, b := newSingleBackendHarness(t, respondWith(http.StatusOK, chatResponse))
	largest := requestBody("m", `"pad":"`+strings.Repeat("a", bodyBytesMax-len(requestBody("m", `"pad":"",`)))+`",`)
	for encoding, body := range map[string]string{"": largest, "gzip": requestBody("m", ""), "zstd": requestBody("m", "")} {
		h.expectStatus(200, pathChat, compress(t, encoding, body), "Content-Encoding", encoding)
		if requests, bodies := b.received(); bodies[len(bodies)-1] != body || requests[len(bodies)-1].Header.Get("Content-Encoding") != "" {
			t.Errorf("with the encoding %q, the backend did not get the decoded request", encoding)
		}
		if text, _ := h.expectStatus(413, pathMessages, compress(t, encoding, largest+" "), "Content-Encoding", encoding); !strings.Contains(text, "request_too_large") {
			t.Errorf("with the encoding %q, one byte more gives %s", encoding, text)
		}
	}

	// Python's clients read nothing before they have sent everything.
	h.expectStatus(413, pathMessages, largest+largest[:bodyBytesMax/2])
	check.Eventually(t, check.Patience, "all memory is given back", func() bool {
		return h.bodies.TryAcquire(bodiesBytesMax)
	})
}

func FuzzRequestBody(f *testing.F) {
	for _, encoding := range []string{"", "gzip", "zstd"} {
		f.Add(encoding, compress(f, encoding, requestBody("m", "")))
	}
	f.Fuzz(func(t *testing.T, encoding, body string) {
		plain, err := readBody(http.Header{"Content-Encoding": {encoding}}, strings.NewReader(body), 0)
		if len(plain) > bodyBytesMax || encoding == "" && (err != nil || string(plain) != body) {
			t.Errorf("the body has %d bytes, and the error is %v", len(plain), err)
		}
	})
}

func TestGateway_LimitsRequestsMemoryAndHeaders(t *testing.T) {
	h, b := newSingleBackendHarness(t, respondWith(http.StatusOK, chatResponse))
	q := requestBody("m", "")
	noError(t, h.requests.Acquire(t.Context(), requestsMax))
	if _, header := h.expectStatus(429, pathChat, q); header.Get("Retry-After") == "" {
		t.Error("a full gateway does not say when to try again")
	}

	h.requests.Release(1)
	noError(t, h.bodies.Acquire(t.Context(), bodiesBytesMax-int64(len(q))+1))
	done := make(chan error)
	go func() {
		response, err := h.send(t.Context(), pathChat, q)
		if err == nil {
			err = response.Body.Close()
		}
		done <- err
	}()

	check.Eventually(t, check.Patience, "the request waits for memory", func() bool { return !h.bodies.TryAcquire(0) })
	before := b.requestCount()
	h.bodies.Release(1)
	h.requests.Release(requestsMax - 1)
	if err := <-done; err != nil || before != 0 || b.requestCount() != 1 {
		t.Errorf("the backend got %d requests without memory, and %d with it; the error is %v", before, b.requestCount(), err)
	}

	h.expectStatus(200, pathChat, q, "X-Long", strings.Repeat("a", headerBytesMax-1000))
	response, err := h.send(t.Context(), pathChat, q, "X-Long", strings.Repeat("a", headerBytesMax+4096)) // net/http adds that much
	noError(t, err)
	_ = response.Body.Close()
	if response.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("headers above the limit give the status %d", response.StatusCode)
	}
}

// The governor takes a lock and looks at the context at the same moment, so one attempt in two would be recorded by
// chance.
func TestGateway_RecordsDenialsAfterDisconnect(t *testing.T) {
	t.Parallel() // each held call waits for the unreachable region

	attempts := check.ByTier(5, 20)
	h := newFallbackHarness(t, newFakeBackend(t, nil), newFakeBackend(t, nil))
	gone, hangUp := context.WithCancel(t.Context())
	hangUp()
	leak := requestBody("a/m", `"system":"ghp_`+"Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9"+`",`)
	for i := range attempts {
		r := httptest.NewRequestWithContext(gone, http.MethodPost, h.url+pathChat, nil)
		request, err := dialect.Read(dialect.Chat, []byte(leak))
		noError(t, err)
		x := &exchange{
			w:         httptest.NewRecorder(),
			r:         r,
			operation: operation{api: dialect.Chat},
			token:     ListTokens(h.home.Dir)[0],
			session:   "s",
			request:   request,
		}

		h.tryTargets(x)

		// A call that no client can receive has no record, and is never released.
		denials := h.newEvaluator(x)([]dialect.ToolCall{{ID: fmt.Sprint(i), Name: "Bash", Arguments: []byte(`{"command":"ls"}`)}})
		check.Equal(t, denials, []string{"The client has disconnected."})
	}

	want := attempts + 1 // the secret also waits for a person, once
	if s, err := h.home.Status(); err != nil || len(s.Unsent) != want {
		t.Errorf("the outbox has %d of %d denials (%v)", len(s.Unsent), want, err)
	}
}
