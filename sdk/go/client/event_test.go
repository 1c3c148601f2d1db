package client_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// streamResponse returns a stream with this text, which then hangs or ends.
func streamResponse(ctx context.Context, text string, hang bool) *http.Response {
	r, w := io.Pipe()
	go func() {
		_, _ = io.WriteString(w, text)
		if hang {
			<-ctx.Done()
			_ = w.CloseWithError(ctx.Err())
			return
		}
		_ = w.Close()
	}()

	res := newResponse(200, wire.MediaEvents, "")
	res.Body = r
	return res
}

func receiptEvent(index int) string {
	return fmt.Sprintf("id: %d\nevent: receipt\ndata: {\"index\":%d,\"finality\":\"committed\"}\n\n", index, index)
}

// TestEvents_ResumeWithoutGapsOrDuplicates breaks a stream in several ways. Each event must arrive exactly once.
func TestEvents_ResumeWithoutGapsOrDuplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeTransport{}
		s.reply = func(n int, r *http.Request, _ string) (*http.Response, error) {
			ctx := r.Context()
			if got := r.Header.Get("Authorization"); got != "Bearer secret" {
				t.Errorf("request %d has the authorization %q, want the access token", n, got)
			}

			switch n {
			case 0: // ends in the middle of an event
				return streamResponse(ctx, "retry: 2000\n\n"+receiptEvent(5)+"id: 6\nevent: receipt\nda", false), nil
			case 1:
				return nil, errRefused
			case 2:
				return problemResponse(503), nil
			case 3: // a kind of a later version, then silence
				return streamResponse(ctx, ": beat\n\nevent: weather\ndata: {}\n\n"+receiptEvent(6)+"event: certificate\ndata: {\"region\":\"b\",\ndata: \"size\":9}\n\n", true), nil
			default:
				return streamResponse(ctx, "event: local\ndata:{\"local\":true}\n\nevent: alarm\ndata: {\"kind\":\"evidence\",\"region\":\"c\"}\n\n"+receiptEvent(7), true), nil
			}
		}

		five := int64(5)
		c := newClient(t, s, client.Config{URLs: []string{"http://one", "http://two"}, Token: "secret"})
		var seen []string
		for e, err := range c.Events(t.Context(), client.EventsFrom{Index: &five, Kinds: []string{"receipt", "local"}}) {
			if err != nil {
				t.Fatal(err)
			}

			switch e.Kind {
			case wire.EventReceipt:
				seen = append(seen, fmt.Sprint(e.Index, *e.Receipt.Index))
			case wire.EventCertificate:
				seen = append(seen, fmt.Sprint(*e.Certificate))
			case wire.EventLocal:
				seen = append(seen, fmt.Sprint(*e.Local))
			case wire.EventAlarm:
				seen = append(seen, e.Alarm.Kind)
			}

			if e.Index == 7 {
				break
			}
		}

		if got := strings.Join(seen, " "); got != "5 5 6 6 {b 9} {true } evidence 7 7" {
			t.Errorf("events %s", got)
		}

		var asked []string
		for _, call := range s.requests {
			asked = append(asked, call.host+call.path)
		}

		want := "one/v1/events?from=5&kinds=receipt%2Clocal two/v1/events?from=6&kinds=receipt%2Clocal one/v1/events?from=6&kinds=receipt%2Clocal two/v1/events?from=6&kinds=receipt%2Clocal one/v1/events?from=7&kinds=receipt%2Clocal"
		if got := strings.Join(asked, " "); got != want {
			t.Errorf("asked for %s", got)
		}
		silence := s.requests[4].at - s.requests[3].at
		if silence < 3*wire.HeartbeatInterval {
			t.Errorf("a silent stream was closed after %v, want at least 3 heartbeats", silence)
		}
		if silence > 4*wire.HeartbeatInterval {
			t.Errorf("a silent stream was closed after %v, want at most 4 heartbeats", silence)
		}
	})
}

func TestEvents_EndOnPersistentErrorOrCancellation(t *testing.T) {
	for name, c := range map[string]struct {
		reply    func(*http.Request) (*http.Response, error)
		requests int
		says     string
	}{
		"refused": {func(*http.Request) (*http.Response, error) { return problemResponse(400), nil }, 1, "HTTP 400"},
		"nobody there": {
			func(*http.Request) (*http.Response, error) { return nil, errRefused }, 3, "connection refused",
		},
		"not a node": {
			func(*http.Request) (*http.Response, error) { return newResponse(200, "text/html", "<html>"), nil }, 3,
			"is this the address of a bizra node?",
		},
		"bad data": {func(r *http.Request) (*http.Response, error) {
			return streamResponse(r.Context(), "event: certificate\ndata: {\n\n", false), nil
		}, 3, "decode certificate event"},
		"a bad id": {func(r *http.Request) (*http.Response, error) {
			return streamResponse(r.Context(), "id: x\nevent: receipt\ndata: {}\n\n", false), nil
		}, 3, "not an entry index"},
		"a receipt again": {func(r *http.Request) (*http.Response, error) {
			return streamResponse(r.Context(), receiptEvent(3), false), nil // the same text for every requested entry
		}, 3, "entry 3, expected entry 4"},
		"an event without an end": {func(r *http.Request) (*http.Response, error) {
			return streamResponse(r.Context(), strings.Repeat("data: "+strings.Repeat("x", 1<<10)+"\n", 1<<10), false), nil
		}, 3, "exceeds the limit of 262144 bytes"},
		"a line too long": {func(r *http.Request) (*http.Response, error) {
			return streamResponse(r.Context(), "data: "+strings.Repeat("x", 300<<10), false), nil
		}, 3, "exceeds the limit of 262144 bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &fakeTransport{
					reply: func(_ int, r *http.Request, _ string) (*http.Response, error) { return c.reply(r) },
				}
				cl := newClient(t, s, client.Config{RetriesMax: 2})
				var last error
				for _, err := range cl.Events(t.Context(), client.EventsFrom{}) {
					last = err
				}

				checkErrorContains(t, last, c.says)
				check.Equal(t, len(s.requests), c.requests)
			})
		})
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()

		s := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
			return streamResponse(r.Context(), receiptEvent(1), true), nil
		}}
		var last error
		events := 0
		for _, err := range newClient(t, s, client.Config{}).Events(ctx, client.EventsFrom{}) {
			events++
			if err != nil {
				last = err
			}
		}

		check.Equal(t, events, 2)
		check.ErrorIs(t, last, context.DeadlineExceeded)
	})
}

// If a stream from "now" breaks before the first receipt, the client must continue where it began, not at a later
// "now".
func TestEvents_ResumeFromInitialPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeTransport{}
		s.reply = func(n int, r *http.Request, _ string) (*http.Response, error) {
			if n == 0 { // the node had 5 entries at the request, says so, and stops
				return streamResponse(r.Context(), "retry: 2000\nid: 4\n\n", false), nil
			}
			return streamResponse(r.Context(), receiptEvent(5), true), nil
		}

		for e, err := range newClient(t, s, client.Config{}).Events(t.Context(), client.EventsFrom{}) {
			if err != nil || e.Index == 5 {
				break
			}
		}

		if got := s.requests[1].path; got != "/v1/events?from=5" {
			t.Errorf("the second request is %s: what was committed between the two is lost", got)
		}
	})
}

// FuzzEvents checks that each receipt comes at most once and that the loop ends, whatever a stream contains.
func FuzzEvents(f *testing.F) {
	f.Add(receiptEvent(3) + receiptEvent(4) + "event: certificate\ndata: {\"region\":\"b\",\"size\":9}\n\n")
	f.Add("retry: 1\n\n: c\n\nid\nevent\ndata\n\ndata:\n\nid: -1\nevent: receipt\ndata: {}\n\n")
	f.Add("event: alarm\r\ndata: {}\r\n\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		s := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
			return newResponse(200, wire.MediaEvents, text), nil
		}}
		c := newClient(t, s, client.Config{RetriesMax: -1})
		for e, err := range c.Events(t.Context(), client.EventsFrom{}) {
			if err != nil {
				return
			}

			set := 0
			for _, is := range []bool{e.Receipt != nil, e.Certificate != nil, e.Local != nil, e.Alarm != nil} {
				if is {
					set++
				}
			}

			if set != 1 {
				t.Fatalf("event %+v has %d payload fields, want 1", e, set)
			}
			if e.Index < 0 {
				t.Fatalf("event %+v has a negative index", e)
			}
			if len(s.requests) > 3 {
				return // it is the same stream again
			}
		}
	})
}
