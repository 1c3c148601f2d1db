package gateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/test/kit/check"
)

const streamField = `"stream":true,`

func TestForward_FallsBackOnlyBeforeResponse(t *testing.T) {
	const whole = streamStart + streamFirstToken + streamEnd
	for name, c := range map[string]struct {
		first     http.HandlerFunc
		fallsBack bool
	}{
		"a status":                    {respondWith(529, `{"type":"error"}`), true},
		"a limit":                     {respondWith(429, `{"type":"error"}`), true},
		"a lost connection":           {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, true},
		"an error after a token":      {streamEvents(streamStart + streamFirstToken + streamOverloaded), false},
		"a stream that ends too soon": {streamEvents(streamStart + streamFirstToken), false},
	} {
		t.Run(name, func(t *testing.T) {
			b := newFakeBackend(t, streamEvents(whole))
			h := newFallbackHarness(t, newFakeBackend(t, c.first), b)
			text, header := h.expectStatus(200, pathMessages, requestBody("both", streamField))
			r := h.awaitRecord(header.Get(HeaderProof))
			if c.fallsBack && (text != whole || r.Model.Backend != "b" || !strings.Contains(r.Why, "backend a: ") || r.Response.Interrupted) {
				t.Errorf("the client got %q, and the record is %+v; want only the answer of b, and the reason", text, r)
			}
			if rest, ok := strings.CutPrefix(text, streamStart+streamFirstToken); !c.fallsBack && (!ok || !strings.HasPrefix(rest, "event: error") || b.requestCount() != 0 || !r.Response.Interrupted) {
				t.Errorf("the client got %q, b got %d requests, and the record has %+v; want an interrupted answer with an error event",
					text, b.requestCount(), r.Response)
			}
			h.expectNotStored(backendKey, h.secret)
		})
	}
}

func TestForward_KeepsPinnedConversationOnItsBackend(t *testing.T) {
	const pinned = `{"model":"both","messages":[{"role":"assistant","content":[{"type":"thinking","thinking":"hm","signature":"c2ln"}]}]}`
	var status atomic.Int32
	status.Store(503)
	a := newFakeBackend(t, func(w http.ResponseWriter, r *http.Request) { respondWith(int(status.Load()), chatResponse)(w, r) })
	b := newFakeBackend(t, respondWith(200, chatResponse))
	h := newFallbackHarness(t, a, b)
	h.allowStorage()
	h.expectStatus(503, pathMessages, pinned)
	h.expectStatus(503, "/v1/responses", `{"model":"both","previous_response_id":"resp_1"}`)
	if b.requestCount() != 0 {
		t.Fatal("a pinned conversation moved to the next backend")
	}

	h.expectStatus(200, pathMessages, requestBody("both", ""), HeaderSession, "began on b")
	status.Store(200)
	h.expectStatus(200, pathMessages, pinned, HeaderSession, "began on b")
	if a.requestCount() != 3 || b.requestCount() != 2 {
		t.Errorf("a got %d requests and b %d, want 3 and 2: a conversation that began on b must stay there",
			a.requestCount(), b.requestCount())
	}
}

func TestForward_RelaysBackendError(t *testing.T) {
	const body = `{"type":"error","error":{"message":"prompt is too long: 9 > 8"}}`
	for status, further := range map[int]int{400: 0, 413: 0, 429: 1, 500: 1} {
		b := newFakeBackend(t, func(w http.ResponseWriter, _ *http.Request) {
			_ = http.NewResponseController(w).Flush() // without a byte of a response, net/http would try a new connection
			panic(http.ErrAbortHandler)
		})
		h := newFallbackHarness(t, newFakeBackend(t, respondWith(status, body, "Retry-After", "7", "Set-Cookie", "a=b", HeaderProof, "forged")), b)
		text, header := h.expectStatus(status, pathMessages, requestBody("both", ""))
		if text != body || header.Get("Retry-After") != "7" || header.Get("Set-Cookie") != "" || b.requestCount() != further {
			t.Errorf("status %d: the client got %s with %v, and the next backend %d requests",
				status, text, header, b.requestCount())
		}
		if r := h.awaitRecord(header.Get(HeaderProof)); r.Failure != fmt.Sprint("status ", status) {
			t.Errorf("status %d: the record is %+v", status, r)
		}
	}
}

func TestForward_SkipsDeniedTarget(t *testing.T) {
	t.Parallel() // each held call waits for the unreachable region

	a, b := newFakeBackend(t, respondWith(200, chatResponse)), newFakeBackend(t, respondWith(200, chatResponse))
	h := newFallbackHarness(t, a, b)
	withSecret := `"system":"ghp_` + "Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9" + `",`
	for _, path := range []string{pathChat, pathCount} {
		for _, encoding := range []string{"", "zstd"} {
			_, header := h.expectStatus(200, path, compress(t, encoding, requestBody("both", withSecret)), "Content-Encoding", encoding)
			if r := h.awaitRecord(header.Get(HeaderProof)); r.Model.Backend != "b" || !strings.Contains(r.Why, "The rule ") {
				t.Errorf("%s: the record is %+v, want the backend b and the rule against a", path, r)
			}
		}

		text, header := h.expectStatus(403, path, requestBody("a/m", withSecret))
		if !strings.Contains(text, "secret") || header.Get("X-Should-Retry") != "false" {
			t.Errorf("%s: without another target, the client gets %s with %v", path, text, header)
		}

		for r, err := range h.home.Store.Records() {
			if err != nil || r.ID != header.Get(HeaderProof) || r.Rule != "secret-leaves" {
				t.Errorf("%s: the refusal has %v, want the id of the newest record, %+v (%v)", path, header, r, err)
			}
			break
		}
	}

	h.expectStatus(200, pathChat, requestBody("both", ""))
	if a.requestCount() != 1 {
		t.Errorf("the pool got %d requests, want only the one without a secret", a.requestCount())
	}
}

func TestForward_ReportsReasonForEachBackend(t *testing.T) {
	h := newHarness(t, `
backends:
  a: {tier: edge, url: "http://127.0.0.1:1"}
  b: {tier: pool, url: %q, models: {m: {}}}
aliases: {both: [a, b]}`, newFakeBackend(t, respondWith(200, chatResponse)).url)
	text, _ := h.expectStatus(502, pathChat, requestBody("both", `"system":"ghp_`+"Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9"+`",`))
	if !strings.Contains(text, "backend a is down") || !strings.Contains(text, "backend b: The rule") {
		t.Errorf("the client got %s, want the reason for each backend", text)
	}
}

func TestForward_SendsCredentialsOnlyToTheirBackend(t *testing.T) {
	const own = "key-of-the-client"
	quotes := func(w http.ResponseWriter, r *http.Request) {
		respondWith(401, fmt.Sprintf(`{"error":"wrong key %s%s"}`, r.Header.Get("X-Api-Key"), r.Header.Get("Authorization")))(w, r)
	}
	elsewhere := newFakeBackend(t, quotes)
	mine := newFakeBackend(t, quotes)
	theirs := newFakeBackend(t, quotes)
	keyed := newFakeBackend(t, quotes)
	plain := newFakeBackend(t, respondWith(307, "", "Location", elsewhere.url))
	h := newHarness(t, `
backends:
  mine:   {tier: pool, url: %q, key: passthrough, models: {m: {}}}
  theirs: {tier: pool, url: %q, key: passthrough, models: {m: {}}}
  keyed:  {tier: pool, url: %q, key: "KEY", models: {m: {}}}
  plain:  {tier: pool, url: %q, models: {m: {}}}
aliases: {all: [mine, theirs, keyed, plain]}`, mine.url, theirs.url, keyed.url, plain.url)

	token := h.newToken("mine")
	header := []string{
		HeaderToken, token, "X-Api-Key", own, "Authorization", "Bearer " + token, "Cookie", own, "X-Goog-Api-Key", own,
		"X-Forwarded-Host", elsewhere.url, "Anthropic-Beta", "b",
	}
	for model, status := range map[string]int{"all": 401, "mine": 401, "theirs": 403, "plain": 502} {
		for _, path := range []string{pathChat, pathMessages} {
			if text, got := h.expectStatus(status, path+"?key="+own, requestBody(model, ""), header...); strings.Contains(text, "key-of-") || got.Get("Location") != "" {
				t.Errorf("model %s: the client got %s with %v, want neither a key nor a redirect", model, text, got)
			}
		}
	}

	for b, want := range map[*fakeBackend]string{mine: own, keyed: backendKey, plain: ""} {
		requests, _ := b.received()
		for _, r := range requests {
			for _, key := range []string{own, backendKey, token} {
				if strings.Contains(fmt.Sprint(r.RequestURI, r.Header), key) != (key == want) || r.Header.Get("Anthropic-Beta") != "b" {
					t.Errorf("the backend with the key %q got %s with %v", want, r.RequestURI, r.Header)
				}
			}
		}

		if len(requests) == 0 {
			t.Errorf("the backend with the key %q got no request", want)
		}
	}

	if theirs.requestCount()+elsewhere.requestCount() != 0 {
		t.Errorf("another backend without a key got %d requests, and the target of a redirect %d",
			theirs.requestCount(), elsewhere.requestCount())
	}
	h.expectNotStored(own, backendKey, token)
}

// newHangingHarness returns a backend that sends some events and then waits for the end of its request.
func newHangingHarness(t *testing.T, events string) (h *harness, b *fakeBackend, ended *atomic.Bool) {
	t.Helper()
	ended = new(atomic.Bool)
	h, b = newSingleBackendHarness(t, func(w http.ResponseWriter, r *http.Request) {
		if events != "" {
			streamEvents(events)(w, r)
		}
		<-r.Context().Done()
		ended.Store(true)
	})
	return h, b, ended
}

func TestForward_StreamsUnbufferedAndRecordsInterruption(t *testing.T) {
	for _, who := range []string{"client", "gateway"} {
		h, b, ended := newHangingHarness(t, streamStart+streamFirstToken)
		response, err := h.send(t.Context(), pathMessages, requestBody("m", streamField), "Accept-Encoding", "gzip")
		noError(t, err)
		got := make([]byte, len(streamStart+streamFirstToken))
		_, err = io.ReadFull(response.Body, got)
		if requests, _ := b.received(); err != nil || string(got) != streamStart+streamFirstToken || response.Header.Get("X-Accel-Buffering") != "no" || requests[0].Header.Get("Accept-Encoding") != "identity" {
			t.Fatalf("the client got %q with %v (%v), and the backend %v",
				got, response.Header, err, requests[0].Header)
		}
		if who == "gateway" {
			h.stop()
			if rest, _ := io.ReadAll(response.Body); !strings.HasPrefix(string(rest), "event: error") {
				t.Errorf("when the gateway stops, the client gets %q, want an error event", rest)
			}
		}

		noError(t, response.Body.Close())
		check.Eventually(t, check.Patience, "the backend's request ends", ended.Load)
		if a := h.awaitRecord(response.Header.Get(HeaderProof)).Response; !a.Interrupted || !a.Estimated || a.InputTokens != 70 || a.OutputTokens == 0 {
			t.Errorf("the %s stops, and the record has %+v", who, a)
		}
	}
}

func TestForward_CancelsBackendRequestOnDisconnect(t *testing.T) {
	h, b, ended := newHangingHarness(t, "")
	ctx, leave := context.WithCancel(t.Context())
	defer leave()

	go h.send(ctx, pathChat, requestBody("m", "")) // there is no response
	check.Eventually(t, check.Patience, "the backend has the request", func() bool { return b.requestCount() == 1 })
	left := time.Now()
	leave()
	check.Eventually(t, check.Patience, "the backend's request ends", ended.Load)
	if took := time.Since(left); check.TooSlow(took, 100*time.Millisecond) {
		t.Errorf("the backend's request ended after %v", took)
	}
	if a := h.awaitRecord("").Response; !a.Interrupted || !a.Estimated || a.InputTokens == 0 {
		t.Errorf("the record has %+v, want an estimate of the prompt", a)
	}
}

func TestForward_DoesNotRecordKeyInStream(t *testing.T) {
	a := newFakeBackend(t, streamEvents(streamStart+streamFirstToken+strings.Replace(streamOverloaded, "Overloaded", backendKey, 1)))
	h := newFallbackHarness(t, a, a)

	// The gateway's own governor is in use, so the change comes from another one, as that of a command does.
	command, err := homedir.Open(h.home.Dir)
	noError(t, err)
	noError(t, command.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
	if current, err := h.home.Current(); err != nil || current.Config.Record != settings.RecordFull {
		t.Fatalf("the gateway does not record in full: %v", err)
	}

	_, header := h.expectStatus(http.StatusOK, pathMessages, requestBody("a", `"stream":true,`))
	h.awaitRecord(header.Get(HeaderProof))
	h.expectNotStored(backendKey)
}

// Sending a request again would also work, but a backend could then compute it twice for one record.
func TestForward_ClosesLlamaCppConnectionAfterStream(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, `{"data":[{"id":"m","owned_by":"llamacpp"}]}`)
		} else if streamEvents(streamStart+streamFirstToken+streamEnd)(w, r); !r.Close {
			t.Error("the gateway keeps the connection")
		}
	}))
	t.Cleanup(s.Close)
	newHarness(t, "backends: {b: {tier: edge, url: %q}}", s.URL).expectStatus(http.StatusOK, pathMessages, requestBody("m", `"stream":true,`))
}

func TestForward_UsesConfiguredPathQueryAndHeaders(t *testing.T) {
	b := newFakeBackend(t, respondWith(http.StatusUnauthorized, `{"error":"wrong: `+backendKey+`"}`))
	h := newHarness(t, `
backends:
  azure:
    tier: pool
    url: %s/openai/deployments/m/?api-version=1
    headers: {X-Secret: "KEY", X-Title: My shop}
    query: {code: "KEY"}
    models: {m: {}}`, b.url)

	text, _ := h.expectStatus(401, pathChat+"?api-version=2&key=own&beta="+h.secret, requestBody("m", ""))
	requests, _ := b.received()
	got := requests[0]
	const want = "/openai/deployments/m/chat/completions?api-version=1&code=" + backendKey
	if got.RequestURI != want || got.Header.Get("X-Secret") != backendKey || got.Header.Get("X-Title") != "My shop" {
		t.Errorf("the backend got %s with %v, want %s with both headers", got.RequestURI, got.Header, want)
	}
	if strings.Contains(text, backendKey) {
		t.Errorf("the client got the key in %s", text)
	}
	h.expectNotStored(backendKey)
}

func TestForward_SendsRequestOnce(t *testing.T) {
	routes := http.NewServeMux()
	routes.Handle("/chat/completions", respondWith(200, chatResponse))
	routes.Handle("/v1/responses", respondWith(404, `{"error":"no such model"}`))

	for _, c := range []struct {
		name, setting, path string
		status              int
		want                string
	}{
		{"an API at the root", "api_at_root: true, ", pathChat, 200, chatResponse},
		{"the same without its setting", "", pathChat, 404, "add `api_at_root: true`"},
		{"an error of the API", "", "/v1/responses", 404, `{"error":"no such model"}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newFakeBackend(t, routes.ServeHTTP)
			h := newHarness(t, "backends: {b: {tier: pool, url: %q, %smodels: {m: {}}}}", b.url, c.setting)

			text, _ := h.expectStatus(c.status, c.path, requestBody("m", ""))
			if !strings.Contains(text, c.want) || b.requestCount() != 1 {
				t.Errorf("the client got %s after %d requests, want %s after one", text, b.requestCount(), c.want)
			}
		})
	}
}

// The alias leads from the edge to a third party.
func TestForward_FallsBackToLessPrivateTierOnlyIfDown(t *testing.T) {
	const failed = "event: response.failed\n" +
		`data: {"type":"response.failed","response":{"error":{"code":"context_length_exceeded"}}}` + "\n\n"

	for name, c := range map[string]struct {
		own        http.HandlerFunc
		status     int
		wantToPool int
	}{
		"overloaded":             {respondWith(503, `{"error":"loading"}`), 200, 1},
		"crashed":                {respondWith(500, `{"error":"runner: context deadline exceeded"}`), 200, 1},
		"a full context window":  {streamEvents(failed), 200, 0},
		"the same as status 500": {respondWith(500, `{"error":"the request exceeds the context size"}`), 500, 0},
		"a wrong key":            {respondWith(401, `{"error":"no"}`), 401, 0},
		"a wrong path":           {respondWith(404, `{"error":"no"}`), 404, 0},
		"a redirect":             {respondWith(308, ""), 502, 0},
	} {
		t.Run(name, func(t *testing.T) {
			own, pool := newFakeBackend(t, c.own), newFakeBackend(t, respondWith(200, `{"output":[]}`))
			h := newHarness(t, `
backends:
  own: {tier: edge, url: %q}
  pool: {tier: pool, url: %q, models: {m: {}}}
aliases: {both: [own, pool]}`, own.url, pool.url)

			h.expectStatus(c.status, "/v1/responses", `{"model":"both","input":"hello"}`)
			check.Equal(t, []int{own.requestCount(), pool.requestCount()}, []int{1, c.wantToPool})
		})
	}
}

func TestForward_WrongSchemeIsNoOutage(t *testing.T) {
	own, pool := newFakeBackend(t, nil), newFakeBackend(t, respondWith(200, chatResponse))
	for models, status := range map[string]int{"": http.StatusNotFound, ", models: {m: {}}": http.StatusBadGateway} {
		h := newHarness(t, `
backends:
  own: {tier: edge, url: %q%s}
  pool: {tier: pool, url: %q, models: {m: {}}}
aliases: {both: [own, pool]}`, strings.Replace(own.url, "http", "https", 1), models, pool.url)

		h.expectStatus(status, pathChat, requestBody("both", ""))
		check.Equal(t, pool.requestCount(), 0)
	}
}

func TestForward_SendsEventsBeforeFirstToken(t *testing.T) {
	const opening = streamStart + "event: ping\ndata: {\"type\":\"ping\"}\n\n"
	h, _, _ := newHangingHarness(t, opening)
	response, err := h.send(t.Context(), pathMessages, requestBody("m", streamField))
	noError(t, err)
	defer response.Body.Close()

	got := make([]byte, len(opening))
	_, err = io.ReadFull(response.Body, got)
	noError(t, err)
	check.Equal(t, string(got), opening)
}

// Local servers take keys such as "EMPTY", which a model may also say.
func TestForward_MasksKeyOnlyInErrors(t *testing.T) {
	says := strings.Replace(streamFirstToken, "hi", backendKey, 1)
	a := newFakeBackend(t, streamEvents(streamStart+says+strings.Replace(streamOverloaded, "Overloaded", backendKey, 1)))

	text, _ := newFallbackHarness(t, a, a).expectStatus(http.StatusOK, pathMessages, requestBody("a", streamField))
	check.Equal(t, text, streamStart+says+strings.Replace(streamOverloaded, "Overloaded", "[key]", 1))
}
