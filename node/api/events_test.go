package api_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/sdk/wire"
)

// eventClient is a client of an event stream, with one string for each event.
type eventClient struct {
	t    *testing.T
	conn net.Conn
	in   *bufio.Reader
	res  *http.Response
}

// openEventStream opens a stream in a bubble.
func openEventStream(t *testing.T, l *pipeListener, query string, headers ...string) *eventClient {
	t.Helper()
	c := mustDial(t, l)
	go func() {
		_, _ = io.WriteString(c, "GET /v1/events"+query+" HTTP/1.1\r\nHost: x\r\n"+strings.Join(headers, "")+"\r\n")
	}()
	in := bufio.NewReader(c)
	res, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &eventClient{t, c, bufio.NewReader(res.Body), res}
}

// next returns the lines of the next event as one string. Comments count as events.
func (s *eventClient) next() string {
	s.t.Helper()
	var lines []string
	for {
		line, err := s.in.ReadString('\n')
		if err != nil {
			s.t.Fatalf("after %q: %v", lines, err)
		}
		if line = strings.TrimSuffix(line, "\n"); line == "" {
			return strings.Join(lines, "|")
		}
		lines = append(lines, line)
	}
}

// expectEvents checks that the next events begin with the given prefixes.
func (s *eventClient) expectEvents(events ...string) {
	s.t.Helper()
	for _, e := range events {
		if got := s.next(); !strings.HasPrefix(got, e) {
			s.t.Fatalf("event %q, want %q", got, e)
		}
	}
}

const retryEvent = "retry: 2000"

func receiptEvent(index int) string {
	return fmt.Sprintf(`id: %d|event: receipt|data: {"version":1,"digest":`, index)
}

func TestEvents(t *testing.T) {
	f := &fakeBackend{size: 10}
	serveInSynctest(t, f, api.Config{}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		s := openEventStream(t, l, "")
		h := s.res.Header
		if s.res.StatusCode != 200 || h.Get("Content-Type") != wire.MediaEvents || h.Get("Cache-Control") != "no-store" || h.Get(wire.HeaderRequestID) == "" {
			t.Fatalf("open a stream: got %d %v, want 200 with uncached events and a request id", s.res.StatusCode, h)
		}

		s.expectEvents(retryEvent)
		f.updateAndNotify(func() { f.size = 14 })
		s.expectEvents(receiptEvent(10), receiptEvent(11), receiptEvent(12), receiptEvent(13)) // earlier ones are not sent
		f.updateAndNotify(func() {
			f.eventSnapshot.Attested = []wire.CertificateEvent{{Region: "a", Size: 12}, {Region: "b", Size: 3}}
		})
		s.expectEvents(`event: certificate|data: {"region":"a","size":12}`, `event: certificate|data: {"region":"b","size":3}`)
		f.updateAndNotify(func() {
			f.eventSnapshot.Attested = []wire.CertificateEvent{{Region: "a", Size: 11}, {Region: "b", Size: 5}}
		})
		s.expectEvents(`event: certificate|data: {"region":"b","size":5}`)
		alarm := wire.AlarmEvent{Kind: wire.AlarmEvidence, Region: "b", Detail: "two bodies"}
		f.updateAndNotify(func() {
			f.eventSnapshot.Local = wire.LocalEvent{Local: true, Since: "2026-03-02T12:00:00Z"}
			f.eventSnapshot.Alarms = []wire.AlarmEvent{alarm}
		})
		s.expectEvents(`event: local|data: {"local":true,"since":"2026-03-02T12:00:00Z"}`, `event: alarm|data: {"kind":"evidence","region":"b","detail":"two bodies"}`)
		f.update(func() { f.eventSnapshot = wire.EventSnapshot{Local: wire.LocalEvent{Since: "2026-03-02T12:01:00Z"}} }) // it is looked for
		began := time.Now()
		s.expectEvents(`event: local|data: {"local":false,"since":"2026-03-02T12:01:00Z"}`, `event: alarm|data: {"kind":"evidence","region":"b","detail":"two bodies","over":true}`)
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("looked for after %v", took)
		}

		for range 3 {
			began = time.Now()
			s.expectEvents(": beat")
			if took := time.Since(began); took > wire.HeartbeatInterval {
				t.Errorf("a beat after %v", took)
			}
		}

		f.updateAndNotify(func() { f.size = 16 }) // after a minute, so beyond every time limit of a request
		s.expectEvents(receiptEvent(14), receiptEvent(15))
		synctest.Wait() // the handler may still be running when its response arrives
		f.expectViewsClosed(t)
	})
}

// TestEvents_Resume: each receipt comes once, wherever a stream continues.
func TestEvents_Resume(t *testing.T) {
	f := &fakeBackend{size: 1000, eventSnapshot: wire.EventSnapshot{Attested: []wire.CertificateEvent{{Region: "a", Size: 7}}}}
	serveInSynctest(t, f, api.Config{}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		s := openEventStream(t, l, "?from=0&kinds=receipt,certificate")
		s.expectEvents(retryEvent)
		for i := 1; i < 1000; i++ { // entry 0 has no proof
			s.expectEvents(receiptEvent(i)) // over many pages
		}

		s.expectEvents("event: certificate") // after the receipts, which it may cover
		s = openEventStream(t, l, "?from=5", "Last-Event-ID: 997\r\n")
		s.expectEvents(retryEvent, receiptEvent(998), receiptEvent(999), "event: certificate")
		s = openEventStream(t, l, "?from=1000")
		s.expectEvents(retryEvent, "event: certificate")
		f.updateAndNotify(func() { f.size = 1002 })
		s.expectEvents(receiptEvent(1000), receiptEvent(1001))
		s = openEventStream(t, l, "?from=1005&kinds=receipt") // not there yet
		f.updateAndNotify(func() { f.size = 1008 })
		s.expectEvents(retryEvent, receiptEvent(1005), receiptEvent(1006), receiptEvent(1007))
		s = openEventStream(t, l, "?kinds=local")
		f.updateAndNotify(func() { f.size, f.eventSnapshot.Attested[0].Size = 1010, 9 })
		f.updateAndNotify(func() { f.eventSnapshot.Local.Local = true })
		s.expectEvents(retryEvent, "event: local")
	})
}

func TestEvents_RejectInvalidRequests(t *testing.T) {
	f := &fakeBackend{}
	s, _ := newServer(t, f, api.Config{})
	for _, q := range []string{
		"?from=-1", "?from=x", "?kinds=", "?kinds=receipt,", "?kinds=entry", "?after=1", "?from=1&from=2",
	} {
		expectRecordedProblem(t, doRequest(s, "GET", "/v1/events"+q, ""), 400)
	}

	for _, id := range []string{"x", "-1", "9223372036854775807", "1 "} {
		expectRecordedProblem(t, doRequest(s, "GET", "/v1/events", "", "Last-Event-ID", id), 400)
	}

	expectRecordedProblem(t, doRequest(s, "POST", "/v1/events", ""), 405)
	if w := doRequest(s, "HEAD", "/v1/events", ""); w.Code != 200 || w.Body.Len() != 0 || w.Header().Get("Content-Type") != wire.MediaEvents {
		t.Errorf("HEAD: %d %v", w.Code, w.Header())
	}
}

func TestEvents_LimitStreams(t *testing.T) {
	f := &fakeBackend{}
	serveInSynctest(t, f, api.Config{StreamsMax: 2, RequestsMax: 1}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		a, b := openEventStream(t, l, ""), openEventStream(t, l, "")
		a.expectEvents(retryEvent)
		b.expectEvents(retryEvent)
		res, body, _ := timedGet(t, l, "/v1/events")
		if p := expectProblem(t, res, body, 429); res.Header.Get("Retry-After") == "" || !strings.Contains(p.Detail, "2 streams") {
			t.Errorf("stream over the limit: got %+v, want Retry-After and the limit of 2 streams", p)
		}
		if res, body, _ := timedGet(t, l, "/v1/policy"); res.StatusCode != 200 {
			t.Errorf("another request: %d %s", res.StatusCode, body)
		}
		if err := a.conn.Close(); err != nil {
			t.Fatal(err)
		}

		synctest.Wait()
		c := openEventStream(t, l, "")
		c.expectEvents(retryEvent)
		if c.res.StatusCode != 200 {
			t.Errorf("a place that is free again: %d", c.res.StatusCode)
		}
	})
}

// TestEvents_DisconnectSlowClient: a client that does not read is disconnected. It can get the missed receipts later
// from the ledger.
func TestEvents_DisconnectSlowClient(t *testing.T) {
	f := &fakeBackend{size: 10}
	serveInSynctest(t, f, api.Config{StreamsMax: 1, EventTimeout: 3 * time.Second}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		s := openEventStream(t, l, "")
		s.expectEvents(retryEvent)
		f.updateAndNotify(func() { f.size = 1000 }) // more than any buffer on the way takes
		<-time.After(10 * time.Second)              // the timeout, and the allowance of one page
		if rest, err := io.ReadAll(io.LimitReader(s.in, 64<<10)); err == nil || strings.Contains(string(rest), receiptEvent(999)) {
			t.Errorf("after 10 s without reading it was served on: %d bytes, %v", len(rest), err)
		}

		again := openEventStream(t, l, "", "Last-Event-ID: 997\r\n")
		again.expectEvents(retryEvent, receiptEvent(998), receiptEvent(999))
		if res, body, _ := timedGet(t, l, "/metrics"); !strings.Contains(string(body), "bizra_http_streams_dropped_total 1") {
			t.Errorf("%d: the cut is not counted", res.StatusCode)
		}
	})
}

// TestEvents_SurviveStateReplacement: a stream waits while the state is being replaced.
func TestEvents_SurviveStateReplacement(t *testing.T) {
	f := &fakeBackend{size: 10}
	serveInSynctest(t, f, api.Config{}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		s := openEventStream(t, l, "")
		s.expectEvents(retryEvent)
		f.updateAndNotify(func() { f.stateUnavailable, f.size = true, 12 })
		s.expectEvents(": beat") // and nothing else
		f.update(func() { f.stateUnavailable = false })
		s.expectEvents(receiptEvent(10), receiptEvent(11))
	})
}
