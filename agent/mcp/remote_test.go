package mcp

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"github.com/bizra/bizra/test/kit/check"
)

// startRemoteProxy starts a session with a remote server. Its requests arrive in the result, as a method, headers and a
// body.
func startRemoteProxy(
	t *testing.T, handle func(w http.ResponseWriter, r *http.Request, body string), headers ...string,
) (*session, lineQueue) {
	t.Helper()
	requests := make(lineQueue, 100)
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- fmt.Sprint(r.Method, " ", r.Header, " ", string(body))
		handle(w, r, string(body))
	}))
	t.Cleanup(web.Close)
	server, err := Remote(web.URL, headers)
	noError(t, err)
	return startProxy(t, server), requests
}

func writeEvent(w http.ResponseWriter, text string) {
	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = io.WriteString(w, text+"\r\n\r\n")
	_ = http.NewResponseController(w).Flush()
}

func TestRemote_StatelessServer(t *testing.T) {
	check.E2E(t)

	t.Setenv("MCP_TEST_TOKEN", "s3cret")
	closed, progress := make(lineQueue, 1), rpcNotification("notifications/progress", "{}")
	s, requests := startRemoteProxy(t, func(w http.ResponseWriter, r *http.Request, body string) {
		if strings.Contains(body, methodList) {
			_, _ = io.WriteString(w, rpcResponse(1, "{\r\n"+`"tools":[{"name":"fïnd","inputSchema":{"properties":{"at":{"properties":{"zone":{"x-mcp-header":"Zone"}}}}}}]}`))
			return
		}
		writeEvent(w, ": comment\ndata: "+progress)
		<-r.Context().Done()
		closed <- "closed"
	}, "Authorization: Bearer ${MCP_TEST_TOKEN}")

	s.send(rpcRequest(1, methodList, "{"+modernMeta+"}"))
	s.expect(requests, "Bearer s3cret", "Mcp-Method:[tools/list]", "Mcp-Protocol-Version:[2026-07-28]")
	s.expect(s.client, "fïnd")
	s.send(toolCall(2, "drop", "{}", modernMeta))
	s.expect(requests, methodList)
	s.expect(s.client, "denied by a rule")
	call := toolCall(3, "fïnd", `{"at": {"zone":"eu"}}`, modernMeta)
	s.send(call)
	s.expect(requests, call, "Mcp-Name:[=?base64?ZsOvbmQ=?=]", "Mcp-Param-Zone:[eu]", "Content-Type:[application/json]")
	s.expect(s.client, progress) // while the stream is open
	s.send(rpcNotification(methodCancel, `{"requestId":3}`))
	s.expect(closed)
	noError(t, s.stop())
	if len(requests)+len(s.client) > 0 {
		t.Errorf("%d more requests and %d more answers, want none", len(requests), len(s.client))
	}
}

func TestRemote_ServerWithSession(t *testing.T) {
	check.E2E(t)

	changed := rpcNotification("notifications/tools/list_changed", "{}")
	s, requests := startRemoteProxy(t, func(w http.ResponseWriter, r *http.Request, body string) {
		switch {
		case strings.Contains(body, `"initialize"`):
			w.Header().Set("Mcp-Session-Id", "s1")
			writeEvent(w, "data: "+rpcResponse(1, "\ndata: "+`{"protocolVersion":"2025-11-25"}`))
		case strings.Contains(body, "ping"):
			writeEvent(w, "id: e1\ndata:")
		case r.Header.Get("Last-Event-ID") == "e1":
			writeEvent(w, "data: "+rpcResponse(2, "{}"))
		case r.Method == http.MethodGet:
			writeEvent(w, "data: "+changed)
			<-r.Context().Done()
		default:
			w.WriteHeader(http.StatusAccepted)
		}
	})

	s.send(rpcRequest(1, "initialize", "{}"))
	s.expect(requests, "POST")
	s.expect(s.client, "2025-11-25")
	s.send(rpcNotification("notifications/initialized", "{}"))
	s.expect(requests, "POST", "Mcp-Session-Id:[s1]", "Mcp-Protocol-Version:[2025-11-25]")
	s.expect(requests, "GET", "Mcp-Session-Id:[s1]")
	s.expect(s.client, changed)
	s.send(rpcRequest(2, "ping", "{}"))
	s.expect(requests, "POST")
	s.expect(requests, "GET", "e1")
	s.expect(s.client, rpcResponse(2, "{}"))
	s.send(rpcNotification(methodCancel, `{"requestId":2}`))
	s.expect(requests, methodCancel)
	noError(t, s.stop())
	s.expect(requests, "DELETE", "Mcp-Session-Id:[s1]")
}

func TestRemote_ConvertsHTTPErrorsToResponses(t *testing.T) {
	check.E2E(t)

	for _, c := range []struct {
		status     int
		body, want string
	}{
		{http.StatusUnauthorized, "", "--header"},
		{http.StatusTemporaryRedirect, "", "does not follow this kind of redirect"},
		{http.StatusBadGateway, "<html>", "returned HTTP 502"},
		{http.StatusAccepted, "", "no response"},
		{http.StatusBadRequest, `{"jsonrpc":"2.0","id":null,"error":{"code":-32022}}`, "-32022"},
	} {
		s, requests := startRemoteProxy(t, func(w http.ResponseWriter, _ *http.Request, _ string) {
			w.Header().Set("Location", "http://elsewhere.example")
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
		}, "X-Key: s3cret")

		s.send(rpcRequest(1, "ping", "{}"))
		s.expect(s.client, `"id":1`, c.want)
		noError(t, s.stop())
		if len(requests) != 1 || len(s.client) > 0 {
			t.Errorf("status %d: %d requests and %d more answers, want one and none",
				c.status, len(requests), len(s.client))
		}
	}
}

func TestRemote_RejectsUnsafeOptions(t *testing.T) {
	check.E2E(t)

	for _, c := range [][3]string{
		{"http://shop.example", "X-Key: s3cret", "https://"},
		{"shop.example", "X-Key: s3cret", "must start"},
		{"https://shop.example", "s3cret", "Name: value"},
		{"https://shop.example", "X-Key: ${MCP_TEST_UNSET}", "MCP_TEST_UNSET"},
	} {
		if _, err := Remote(c[0], []string{c[1]}); err == nil || !strings.Contains(err.Error(), c[2]) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("Remote(%q, %q) = %v, want an error with %q and without the secret", c[0], c[1], err, c[2])
		}
	}
}

func TestCheckMirrored_RejectsInvalidHeaders(t *testing.T) {
	for second, valid := range map[string]bool{
		`{"type":"integer","x-mcp-header":"Rack-No"}`:  true,
		`{"type":"array","x-mcp-header":"Rack"}`:       false,
		`{"type":"string","x-mcp-header":"Rack No"}`:   false,
		`{"properties":{"c":{"x-mcp-header":"ZONE"}}}`: false,
	} {
		schema := fieldAt(t, rpcResponse(1, `{"properties":{"a":{"x-mcp-header":"Zone"},"b":`+second+"}}"), "result")
		if err := checkMirrored(schema, map[string]bool{}); (err == nil) != valid {
			t.Errorf("%s beside the header Zone: %v, want valid: %t", second, err, valid)
		}
	}
}

type fakeTransport func(*http.Request) (*http.Response, error)

func (f fakeTransport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestRemote_ReportsNetworkErrorsWithoutToken(t *testing.T) {
	broken := errors.New("connection reset")
	for _, transport := range []fakeTransport{
		func(*http.Request) (*http.Response, error) { return nil, broken },
		func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(iotest.ErrReader(broken))}, nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &remote{url: "https://shop.example/?token=s3cret", header: http.Header{}, client: http.Client{Transport: transport}}
			s := startProxy(t, server.run)
			s.send(rpcRequest(1, "ping", "{}"))
			if line := s.expect(s.client, `"id":1`, broken.Error()); strings.Contains(line, "s3cret") {
				t.Errorf("the client got the token: %s", line)
			}
		})
	}
}

func TestRemote_DoesNotCallToolWithInvalidMirroredHeader(t *testing.T) {
	var got string
	server := &remote{receive: func(line []byte) { got = string(line) }}
	call, err := parse([]byte(toolCall(1, "find", "{}")))
	noError(t, err)
	call.schema = fieldAt(t, rpcResponse(1, `{"x-mcp-header":"two words"}`), "result")

	server.sendRequest(t.Context(), call)
	if !strings.Contains(got, "the server's schema for this tool is invalid") {
		t.Errorf("the client got %s, want an error about the schema", got)
	}
}

func TestMirror_SetsHeadersForNumbersAndBooleans(t *testing.T) {
	schema := fieldAt(t, rpcResponse(1, `{"properties":{"a":{"x-mcp-header":"A"},"b":{"x-mcp-header":"B"}}}`), "result")
	header := http.Header{}
	mirrorArguments(schema, fieldAt(t, rpcResponse(1, `{"a":7,"b":true}`), "result"), header.Set)
	if header.Get("Mcp-Param-A") != "7" || header.Get("Mcp-Param-B") != "true" {
		t.Errorf("the headers are %v, want 7 and true", header)
	}
}

func TestRemote_ResumesCallAfterOutage(t *testing.T) {
	check.E2E(t)

	var attempts atomic.Int32
	s, _ := startRemoteProxy(t, func(w http.ResponseWriter, r *http.Request, body string) {
		switch {
		case strings.Contains(body, `"initialize"`):
			writeEvent(w, "data: "+rpcResponse(1, `{"protocolVersion":"2025-11-25"}`))
		case r.Method == http.MethodPost:
			writeEvent(w, "id: e1\nretry: 1\ndata:")
		case attempts.Add(1) == 1:
			w.WriteHeader(http.StatusConflict)
		case attempts.Load() < 5:
			panic(http.ErrAbortHandler)
		default:
			writeEvent(w, "data: "+rpcResponse(2, "{}"))
		}
	})

	s.send(rpcRequest(1, "initialize", "{}"))
	s.expect(s.client, "2025-11-25")
	s.send(rpcRequest(2, "ping", "{}"))
	s.expect(s.client, rpcResponse(2, "{}"))
}
