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

// forgetful is a remote server in memory that knows only its last session.
type forgetful struct {
	mu       sync.Mutex
	session  string
	revision string
	status   int      // for an unknown session
	forgetAt string   // a method after which it forgets the session
	ran      []string // the messages that it has accepted
}

func (f *forgetful) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	w := httptest.NewRecorder()
	switch body, _ := io.ReadAll(cmp.Or[io.Reader](r.Body, http.NoBody)); {
	case r.URL.Path != "/mcp/":
		http.Redirect(w, r, "/mcp/", http.StatusTemporaryRedirect)
	case r.Header.Get("Mcp-Session-Id") != f.session && !bytes.Contains(body, []byte(`"initialize"`)):
		http.Error(w, "No valid session ID provided", f.status)
	case r.Method != http.MethodPost:
		f.ran = append(f.ran, r.Method)
		w.WriteHeader(http.StatusMethodNotAllowed)
	default:
		f.answer(w, body)
	}

	res := w.Result()
	res.Request = r
	return res, nil
}

func (f *forgetful) answer(w http.ResponseWriter, body []byte) {
	msg, _ := parse(body)
	f.ran = append(f.ran, msg.method+" "+msg.params.Canonical())
	if msg.params.At("name").String() == "click" {
		http.Error(w, "browser session not found", f.status)
		return
	}

	switch msg.method {
	case f.forgetAt:
		f.session = "forgotten"
		if msg.method == methodCall {
			event(w, "id: 1\ndata:")
		}
	case methodInitialize:
		f.session = rand.Text()
		w.Header().Set("Mcp-Session-Id", f.session)
		event(w, "data: "+response(msg.id.Canonical(), `{"protocolVersion":"`+f.revision+`"}`))
	default:
		_, _ = io.WriteString(w, response(msg.id.Canonical(), "{}"))
	}
}

func (f *forgetful) forget() {
	synctest.Wait()
	f.session = "forgotten"
	f.ran = nil
}

func (f *forgetful) wantRan(s *session, counts map[string]int) {
	s.Helper()
	synctest.Wait()
	for part, want := range counts {
		if got := strings.Count(strings.Join(f.ran, "\n"), part); got != want {
			s.Errorf("the server got %s %d times, want %d: %q", part, got, want, f.ran)
		}
	}
}

func withForgetful(t *testing.T, test func(*session, *forgetful)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &forgetful{revision: "2025-11-25", status: http.StatusNotFound}
		server := &remote{url: "https://shop.example/mcp", header: http.Header{}}
		server.client = http.Client{Transport: f, CheckRedirect: checkRedirect}

		s := start(t, nil, server.run)
		s.send(rpc(0, methodInitialize, `{"clientInfo":"editor"}`))
		s.expect(s.client, "2025-11-25")
		s.send(notification(methodInitialized, "{}"))
		synctest.Wait()
		test(s, f)
	})
}

func TestAnEndedSessionIsRenewed(t *testing.T) {
	withForgetful(t, func(s *session, f *forgetful) {
		for _, setting := range [][2]string{
			{"logging/setLevel", `{"level":"debug"}`},
			{"resources/subscribe", `{"uri":"kept"}`},
			{"resources/subscribe", `{"uri":"dropped"}`},
			{"resources/unsubscribe", `{"uri":"dropped"}`},
		} {
			s.send(rpc(1, setting[0], setting[1]))
			s.expect(s.client, "result")
		}

		for _, status := range []int{http.StatusNotFound, http.StatusBadRequest} {
			f.forget()
			f.status = status
			s.send(toolCall(1, "find", "{}") + "\n" + rpc(2, "ping", "{}") + "\n" + rpc(3, "ping", "{}"))
			for range 3 {
				s.expect(s.client, `"result":{}`)
			}
			f.wantRan(s, map[string]int{
				"editor": 1, methodInitialized: 1, "GET": 1, "debug": 1, "kept": 1, "dropped": 0, methodCall: 1,
			})
		}
		s.recorded(2, "false {}", "false {}")
	})
}

func TestACallThatHasBegunIsNotRepeated(t *testing.T) {
	withForgetful(t, func(s *session, f *forgetful) {
		f.forgetAt = methodCall
		s.send(toolCall(1, "find", "{}"))
		s.expect(s.client, "check whether the request ran")
		s.send(rpc(2, "ping", "{}"))
		s.expect(s.client, response(2, "{}"))
		f.wantRan(s, map[string]int{methodCall: 1})
	})
}

func TestEachRequestTriesOneRenewal(t *testing.T) {
	withForgetful(t, func(s *session, f *forgetful) {
		for _, c := range []struct{ forgetAt, revision, want string }{
			{methodInitialize, "2025-11-25", "a new session failed"},
			{methodInitialized, "2025-11-25", "the server ended the session"},
			{"", "2025-03-26", "restart the server from your MCP client"},
			{"", "2025-11-25", "result"},
		} {
			f.forget()
			f.forgetAt = c.forgetAt
			f.revision = c.revision
			s.send(rpc(1, "ping", "{}"))
			s.expect(s.client, c.want)
			f.wantRan(s, map[string]int{"editor": 1})
		}
	})
}

func TestLimitsOfSettings(t *testing.T) {
	server := &remote{}
	subscribe := func(uri string) {
		msg, err := parse([]byte(rpc(1, "resources/subscribe", `{"uri":"`+uri+`"}`)))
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

func TestAToolsOwnErrorDoesNotRepeatIt(t *testing.T) {
	for _, status := range []int{http.StatusNotFound, http.StatusBadRequest} {
		withForgetful(t, func(s *session, f *forgetful) {
			f.status = status
			s.send(toolCall(1, "click", "{}"))
			s.expect(s.client, "browser session not found")
			f.wantRan(s, map[string]int{methodCall: 1, "editor": 1})
		})
	}
}
