package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

const providerConfig = `backends: {a: {tier: pool, url: %q, models: {m*: {input: 1, output: 1}}}}`

func TestOperations_AreEvaluatedAndRecorded(t *testing.T) {
	t.Parallel() // each held call waits for the unreachable region

	const response = `{"output":[{"type":"function_call","call_id":"a","name":"Bash","arguments":"{\"command\":\"rm -rf ~\"}"}],"usage":{"input_tokens":70,"output_tokens":3}}`
	b := httptest.NewServer(respondWith(200, response))
	defer b.Close()
	h := newHarness(t, providerConfig, b.URL)
	h.allowStorage()

	for _, c := range []struct {
		path, body, api string
		tokens          int64
		hasCalls        bool
	}{
		{"/v1/responses/compact", requestBody("m", ""), "responses", 70, true},
		{"/v1/responses/resp_1", "", "stored_response", 0, true},
		{"/v1/responses/input_tokens", requestBody("m", ""), "count_tokens", 0, false},
		{"/v1/conversations", `{"items":["hello"]}`, "conversations", 0, false},
		{"/v1/moderations", `{"input":"hello"}`, "moderations", 0, false},
		{"/v1/files", "--x\r\n\r\n\xff hello\r\n--x--", "files", 0, false},
		{"/v1/files/file-1/content", "", "files", 0, false},
	} {
		text, header := h.expectStatus(200, c.path, c.body)
		if denied := !strings.Contains(text, `"Bash"`); denied != c.hasCalls {
			t.Errorf("%s: the client got %s; want a denial: %v", c.path, text, c.hasCalls)
		}
		if r := h.awaitRecord(header.Get(HeaderProof)); r.Model.API != c.api || r.Response.InputTokens != c.tokens {
			t.Errorf("%s: recorded %+v and %+v, want %s with %d tokens", c.path, r.Model, r.Response, c.api, c.tokens)
		}
		if c.body != "" {
			h.expectStatus(403, c.path, strings.Replace(c.body, "hello", "ghp_"+"Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9", 1))
		}
	}

	if text, _ := h.expectStatus(200, "/v1/models/a%2Fm-4.1", ""); !strings.Contains(text, `"id":"a/m-4.1"`) {
		t.Errorf("the model is %s, want its name", text)
	}
}

func TestOperations_UploadOnlyToNamedBackend(t *testing.T) {
	a := newFakeBackend(t, respondWith(200, strings.Repeat(" ", bodyBytesMax+1)))
	b := newFakeBackend(t, respondWith(201, "{}"))
	h := newFallbackHarness(t, a, b)
	h.allowStorage()

	const form = "multipart/form-data; boundary=x"
	h.expectStatus(400, "/v1/files", "text")
	h.expectStatus(400, "/v1/files", "text", HeaderBackend, "both")
	h.expectStatus(201, "/v1/files", "text", HeaderBackend, "b", "Content-Type", form)
	if requests, bodies := b.received(); a.requestCount() != 0 || bodies[0] != "text" || requests[0].Header.Get("Content-Type") != form {
		t.Errorf("a got %d requests, and b %q with %v; want the upload only at b", a.requestCount(), bodies, requests[0].Header)
	}

	h.expectStatus(502, "/v1/files", "text", HeaderBackend, "a") // the reply is too long
}

func TestOperations_RejectSecretInURLAndUnmeteredInference(t *testing.T) {
	b := newFakeBackend(t, respondWith(200, "{}"))
	h := newHarness(t, providerConfig, b.url)

	const key = "ghp_" + "Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9"
	h.expectStatus(400, "/v1/files/"+key, "")
	h.expectStatus(400, "/v1/files/"+h.secret, "")
	h.expectStatus(400, pathChat+"?include="+key, requestBody("m", ""))
	h.expectStatus(400, "/v1/conversations", `{"model":"large","inputs":"hello"}`)
	h.expectStatus(400, "/v1/conversations/conv_1", `{"inputs":"hello"}`)
	if b.requestCount() != 0 {
		t.Errorf("the backend got %d requests, want none", b.requestCount())
	}
}

func TestOperations_RecordDownloadedFileID(t *testing.T) {
	b := httptest.NewServer(respondWith(200, "{}"))
	defer b.Close()
	h := newHarness(t, providerConfig, b.URL)
	h.allowStorage()

	const path = "/v1/files/file_011CNha8iCJcU1wXNR6q4V8w/content"
	_, header := h.expectStatus(200, path, "")
	digest := h.awaitRecord(header.Get(HeaderProof)).Response.Request
	if _, err := h.home.OpenDigest(digest.Ref, digest.Digest, []byte("GET "+path)); err != nil {
		t.Errorf("the record does not match GET %s: %v", path, err)
	}
}

func TestOperations_StoredObjectsRequirePermission(t *testing.T) {
	var reached atomic.Int64
	b := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reached.Add(1)
		respondWith(200, "{}")(w, r)
	}))
	defer b.Close()
	h := newHarness(t, providerConfig, b.URL)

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
