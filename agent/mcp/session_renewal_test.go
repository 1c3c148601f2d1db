package mcp

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
)

// expiringServer is a remote server in memory that knows only its last session.
type expiringServer struct {
	mu          sync.Mutex
	session     string
	revision    string
	status      int      // for an unknown session
	expireAfter string   // a method after which it forgets the session
	accepted    []string // the messages that it has accepted
}

func (f *expiringServer) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	w := httptest.NewRecorder()
	switch body, _ := io.ReadAll(cmp.Or[io.Reader](r.Body, http.NoBody)); {
	case r.URL.Path != "/mcp/":
		http.Redirect(w, r, "/mcp/", http.StatusTemporaryRedirect)
	case r.Header.Get("Mcp-Session-Id") != f.session && !bytes.Contains(body, []byte(`"initialize"`)):
		http.Error(w, "No valid session ID provided", f.status)
	case r.Method != http.MethodPost:
		f.accepted = append(f.accepted, r.Method)
		w.WriteHeader(http.StatusMethodNotAllowed)
	default:
		f.respond(w, body)
	}

	res := w.Result()
	res.Request = r
	return res, nil
}

func (f *expiringServer) respond(w http.ResponseWriter, body []byte) {
	msg, _ := parse(body)
	f.accepted = append(f.accepted, msg.method+" "+msg.params.Canonical())
	if msg.params.At("name").String() == "click" {
		http.Error(w, "browser session not found", f.status)
		return
	}

	switch msg.method {
	case f.expireAfter:
		f.session = "forgotten"
		if msg.method == methodCall {
			writeEvent(w, "id: 1\ndata:")
		}
	case methodInitialize:
		f.session = rand.Text()
		w.Header().Set("Mcp-Session-Id", f.session)
		writeEvent(w, "data: "+rpcResponse(msg.id.Canonical(), `{"protocolVersion":"`+f.revision+`"}`))
	default:
		_, _ = io.WriteString(w, rpcResponse(msg.id.Canonical(), "{}"))
	}
}

func (f *expiringServer) expireSession() {
	synctest.Wait()
	f.session = "forgotten"
	f.accepted = nil
}

func (f *expiringServer) wantAccepted(s *session, counts map[string]int) {
	s.Helper()
	synctest.Wait()
	for part, want := range counts {
		if got := strings.Count(strings.Join(f.accepted, "\n"), part); got != want {
			s.Errorf("the server got %s %d times, want %d: %q", part, got, want, f.accepted)
		}
	}
}

func withExpiringServer(t *testing.T, test func(*session, *expiringServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &expiringServer{revision: "2025-11-25", status: http.StatusNotFound}
		server := &remote{url: "https://shop.example/mcp", header: http.Header{}}
		server.client = http.Client{Transport: f, CheckRedirect: checkRedirect}

		s := startProxy(t, server.run)
		s.send(rpcRequest(0, methodInitialize, `{"clientInfo":"editor"}`))
		s.expect(s.client, "2025-11-25")
		s.send(rpcNotification(methodInitialized, "{}"))
		synctest.Wait()
		test(s, f)
	})
}

func TestRenew_RestoresExpiredSession(t *testing.T) {
	withExpiringServer(t, func(s *session, f *expiringServer) {
		for _, setting := range [][2]string{
			{"logging/setLevel", `{"level":"debug"}`},
			{"resources/subscribe", `{"uri":"kept"}`},
			{"resources/subscribe", `{"uri":"dropped"}`},
			{"resources/unsubscribe", `{"uri":"dropped"}`},
		} {
			s.send(rpcRequest(1, setting[0], setting[1]))
			s.expect(s.client, "result")
		}

		for _, status := range []int{http.StatusNotFound, http.StatusBadRequest} {
			f.expireSession()
			f.status = status
			s.send(toolCall(1, "find", "{}") + "\n" + rpcRequest(2, "ping", "{}") + "\n" + rpcRequest(3, "ping", "{}"))
			for range 3 {
				s.expect(s.client, `"result":{}`)
			}
			f.wantAccepted(s, map[string]int{
				"editor": 1, methodInitialized: 1, "GET": 1, "debug": 1, "kept": 1, "dropped": 0, methodCall: 1,
			})
		}
		s.expectRecorded(2, "false {}", "false {}")
	})
}

func TestRenew_DoesNotRepeatStartedCall(t *testing.T) {
	withExpiringServer(t, func(s *session, f *expiringServer) {
		f.expireAfter = methodCall
		s.send(toolCall(1, "find", "{}"))
		s.expect(s.client, "check whether the request ran")
		s.send(rpcRequest(2, "ping", "{}"))
		s.expect(s.client, rpcResponse(2, "{}"))
		f.wantAccepted(s, map[string]int{methodCall: 1})
	})
}

func TestRenew_TriesOncePerRequest(t *testing.T) {
	withExpiringServer(t, func(s *session, f *expiringServer) {
		for _, c := range []struct{ forgetAt, revision, want string }{
			{methodInitialize, "2025-11-25", "a new session failed"},
			{methodInitialized, "2025-11-25", "the server ended the session"},
			{"", "2025-03-26", "restart the server from your MCP client"},
			{"", "2025-11-25", "result"},
		} {
			f.expireSession()
			f.expireAfter = c.forgetAt
			f.revision = c.revision
			s.send(rpcRequest(1, "ping", "{}"))
			s.expect(s.client, c.want)
			f.wantAccepted(s, map[string]int{"editor": 1})
		}
	})
}

func TestRenew_LimitsStoredSettings(t *testing.T) {
	server := &remote{}
	subscribe := func(uri string) {
		msg, err := parse([]byte(rpcRequest(1, "resources/subscribe", `{"uri":"`+uri+`"}`)))
		noError(t, err)
		server.noteSetup(msg)
	}
	for i := range settingsMax + 1 {
		subscribe(strconv.Itoa(i))
	}
	subscribe(strings.Repeat("x", settingBytesMax))

	if first := server.settings[0].params.At("uri").String(); len(server.settings) != settingsMax || first != "1" {
		t.Errorf("%d subscriptions are kept, from %s on; want %d, from 1 on", len(server.settings), first, settingsMax)
	}
}

func TestRenew_DoesNotRepeatCallAfterToolError(t *testing.T) {
	for _, status := range []int{http.StatusNotFound, http.StatusBadRequest} {
		withExpiringServer(t, func(s *session, f *expiringServer) {
			f.status = status
			s.send(toolCall(1, "click", "{}"))
			s.expect(s.client, "browser session not found")
			f.wantAccepted(s, map[string]int{methodCall: 1, "editor": 1})
		})
	}
}
