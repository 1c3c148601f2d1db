package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

const oneProvider = `backends: {a: {tier: pool, url: %q, models: {m*: {input: 1, output: 1}}}}`

func TestBaseURLWithPathQueryAndHeaders(t *testing.T) {
	b := newStandIn(t, answers(http.StatusUnauthorized, `{"error":"wrong: `+backendKey+`"}`))
	h := newHarness(t, `
backends:
  azure:
    tier: pool
    url: %s/openai/deployments/m/?api-version=1
    headers: {X-Secret: "KEY", X-Title: My shop}
    query: {code: "KEY"}
    models: {m: {}}`, b.url)

	text, _ := h.expect(401, pathChat+"?api-version=2&key=own&beta="+h.secret, question("m", ""))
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

func TestBackendWithItsAPIAtTheRoot(t *testing.T) {
	routes := http.NewServeMux()
	routes.Handle("/chat/completions", answers(200, chatAnswer))
	routes.Handle("/v1/responses", answers(404, "no such model"))
	b := newStandIn(t, routes.ServeHTTP)
	h := newHarness(t, oneProvider, b.url)

	h.expect(200, pathChat, question("m", ""))
	if _, bodies := b.received(); bodies[1] != question("m", "") {
		t.Errorf("the backend got %q, want the request twice", bodies)
	}
	if text, _ := h.expect(404, "/v1/responses", question("m", "")); text != "no such model" {
		t.Errorf("the client got %q, want the backend's first error", text)
	}
}

func TestOtherRoutesAreJudgedAndRecorded(t *testing.T) {
	const answer = `{"output":[{"type":"function_call","call_id":"a","name":"Bash","arguments":"{\"command\":\"rm -rf ~\"}"}],"usage":{"input_tokens":70,"output_tokens":3}}`
	b := httptest.NewServer(answers(200, answer))
	defer b.Close()
	h := newHarness(t, oneProvider, b.URL)
	h.allowStorage()

	for _, c := range []struct {
		path, body, api string
		tokens          int64
		hasCalls        bool
	}{
		{"/v1/responses/compact", question("m", ""), "responses", 70, true},
		{"/v1/responses/resp_1", "", "stored_answer", 0, true},
		{"/v1/responses/input_tokens", question("m", ""), "count_tokens", 0, false},
		{"/v1/conversations", `{"items":["hello"]}`, "conversations", 0, false},
		{"/v1/moderations", `{"input":"hello"}`, "moderations", 0, false},
		{"/v1/files", "--x\r\n\r\n\xff hello\r\n--x--", "files", 0, false},
		{"/v1/files/file-1/content", "", "files", 0, false},
	} {
		text, header := h.expect(200, c.path, c.body)
		if denied := !strings.Contains(text, `"Bash"`); denied != c.hasCalls {
			t.Errorf("%s: the client got %s; want a denial: %v", c.path, text, c.hasCalls)
		}
		if r := h.recorded(header.Get(HeaderProof)); r.Model.API != c.api || r.Response.InputTokens != c.tokens {
			t.Errorf("%s: recorded %+v and %+v, want %s with %d tokens", c.path, r.Model, r.Response, c.api, c.tokens)
		}
		if c.body != "" {
			h.expect(403, c.path, strings.Replace(c.body, "hello", "ghp_"+"Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9", 1))
		}
	}

	if text, _ := h.expect(200, "/v1/models/a%2Fm-4.1", ""); !strings.Contains(text, `"id":"a/m-4.1"`) {
		t.Errorf("the model is %s, want its name", text)
	}
}

func TestAnUploadGoesOnlyToTheNamedBackend(t *testing.T) {
	a := newStandIn(t, answers(200, strings.Repeat(" ", bodyBytesMax+1)))
	b := newStandIn(t, answers(201, "{}"))
	h := twoInARow(t, a, b)
	h.allowStorage()

	const form = "multipart/form-data; boundary=x"
	h.expect(400, "/v1/files", "text")
	h.expect(400, "/v1/files", "text", HeaderBackend, "both")
	h.expect(201, "/v1/files", "text", HeaderBackend, "b", "Content-Type", form)
	if requests, bodies := b.received(); a.count() != 0 || bodies[0] != "text" || requests[0].Header.Get("Content-Type") != form {
		t.Errorf("a got %d requests, and b %q with %v; want the upload only at b", a.count(), bodies, requests[0].Header)
	}

	h.expect(502, "/v1/files", "text", HeaderBackend, "a") // the reply is too long
}

func TestFreeRoutesCarryNoSecretAndRunNoModel(t *testing.T) {
	b := newStandIn(t, answers(200, "{}"))
	h := newHarness(t, oneProvider, b.url)

	const key = "ghp_" + "Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9"
	h.expect(400, "/v1/files/"+key, "")
	h.expect(400, "/v1/files/"+h.secret, "")
	h.expect(400, pathChat+"?include="+key, question("m", ""))
	h.expect(400, "/v1/conversations", `{"model":"large","inputs":"hello"}`)
	h.expect(400, "/v1/conversations/conv_1", `{"inputs":"hello"}`)
	if b.count() != 0 {
		t.Errorf("the backend got %d requests, want none", b.count())
	}
}

func TestTheRecordOfADownloadHasItsID(t *testing.T) {
	b := httptest.NewServer(answers(200, "{}"))
	defer b.Close()
	h := newHarness(t, oneProvider, b.URL)
	h.allowStorage()

	const path = "/v1/files/file_011CNha8iCJcU1wXNR6q4V8w/content"
	_, header := h.expect(200, path, "")
	digest := h.recorded(header.Get(HeaderProof)).Response.Request
	if _, err := h.home.OpenDigest(digest.Ref, digest.Digest, []byte("GET "+path)); err != nil {
		t.Errorf("the record does not match GET %s: %v", path, err)
	}
}

func TestAWebsiteAtTheRootIsNoBackend(t *testing.T) {
	routes := http.NewServeMux()
	routes.Handle("/v1/", answers(404, "unknown"))
	routes.Handle("/files/", answers(200, "of another application"))
	routes.Handle("/embeddings", answers(405, ""))
	routes.Handle("/responses", http.RedirectHandler("/login", http.StatusFound))
	routes.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Type", "text/html") })
	b := httptest.NewServer(routes)
	defer b.Close()
	h := newHarness(t, oneProvider, b.URL)
	h.allowStorage()

	h.expect(404, "/v1/files/payroll", "")
	for _, path := range []string{pathChat, "/v1/responses", "/v1/embeddings"} {
		h.expect(404, path, question("m", ""))
	}
}

func TestStoredObjectsNeedAPermission(t *testing.T) {
	var reached atomic.Int64
	b := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reached.Add(1)
		answers(200, "{}")(w, r)
	}))
	defer b.Close()
	h := newHarness(t, oneProvider, b.URL)

	send := func(secret, route, body string) (status int, forwarded bool) {
		method, path, _ := strings.Cut(route, " ")
		request, err := http.NewRequestWithContext(t.Context(), method, h.url+path, strings.NewReader(body))
		noError(t, err)
		request.Header.Set(HeaderToken, secret)

		before := reached.Load()
		response, err := h.client.Do(request)
		noError(t, err)
		noError(t, response.Body.Close())
		return response.StatusCode, reached.Load() > before
	}

	plain := h.secret
	h.allowStorage()
	const document = `"messages":[{"role":"user","content":[{"type":"document","source":{"file_id":"file_1"}}]}]}`
	for route, body := range map[string]string{
		"GET /v1/responses/resp_1":        "",
		"DELETE /v1/responses/resp_1":     "",
		"POST /v1/conversations":          `{"items":[{"id":"msg_1"}]}`,
		"GET /v1/conversations/conv_1":    "",
		"POST /v1/conversations/conv_1":   `{"metadata":{}}`,
		"DELETE /v1/conversations/conv_1": "",
		"GET /v1/files/file_1":            "",
		"GET /v1/files/file_1/content":    "",
		"DELETE /v1/files/file_1":         "",
		"POST /v1/responses":              `{"model":"m","previous_response_id":"resp_1"}`,
		"POST /v1/responses/compact":      `{"model":"m","input":[{"id":"msg_1"}]}`,
		"POST /v1/responses/input_tokens": `{"model":"m","conversation":"conv_1"}`,
		"POST /v1/chat/completions":       `{"model":"m",` + document,
		"POST /v1/messages":               `{"model":"m",` + document,
		"POST /v1/messages/count_tokens":  `{"model":"m",` + document,
	} {
		if status, forwarded := send(plain, route, body); status != http.StatusForbidden || forwarded {
			t.Errorf("%s without the permission: got %d, forwarded: %t; want only 403", route, status, forwarded)
		}
		if status, forwarded := send(h.secret, route, body); !forwarded {
			t.Errorf("%s with the permission: got %d, and the backend got nothing", route, status)
		}
	}
}
