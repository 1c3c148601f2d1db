package otlp

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/logs/v1"
	logs "go.opentelemetry.io/proto/slim/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/metricstest"
)

var noon = time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)

// fakeReceiver is a strict receiver of OTLP logs. It keeps the records that it accepts.
type fakeReceiver struct {
	*httptest.Server
	t *testing.T

	mu       sync.Mutex
	respond  func(records []*logs.LogRecord) (status int, refused int64) // nil: accept everything
	header   http.Header                                                 // of responses
	requests int
	accepted []*logs.LogRecord
}

func newFakeReceiver(t *testing.T) *fakeReceiver {
	r := &fakeReceiver{t: t, header: http.Header{}}
	r.Server = httptest.NewServer(r)
	t.Cleanup(r.Close)
	return r
}

func (r *fakeReceiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.requests++
	records, err := decodeRequest(req)
	if err != nil {
		r.t.Errorf("request %d: %v", r.requests, err)
		w.WriteHeader(http.StatusNotImplemented)
		return
	}

	status, refused := http.StatusOK, int64(0)
	if r.respond != nil {
		status, refused = r.respond(records)
	}

	for name, values := range r.header {
		w.Header()[name] = values
	}

	w.Header().Set("Content-Type", mediaProtobuf)
	w.WriteHeader(status)
	if status != http.StatusOK {
		return
	}

	a := &collector.ExportLogsServiceResponse{}
	if refused > 0 {
		a.PartialSuccess = &collector.ExportLogsPartialSuccess{RejectedLogRecords: refused, ErrorMessage: "too old"}
	}

	text, err := proto.Marshal(a)
	if err != nil {
		r.t.Error(err)
	}

	_, _ = w.Write(text)
	r.accepted = append(r.accepted, records[refused:]...)
}

// decodeRequest decodes a request and refuses what the protocol does not have.
func decodeRequest(req *http.Request) ([]*logs.LogRecord, error) {
	if req.Method != http.MethodPost || req.URL.Path != "/v1/logs" || req.Header.Get("Content-Type") != "application/x-protobuf" || req.Header.Get("Content-Encoding") != "gzip" {
		return nil, fmt.Errorf("%s %s with %v is no OTLP/HTTP request with protobuf and gzip",
			req.Method, req.URL, req.Header)
	}

	z, err := gzip.NewReader(req.Body)
	if err != nil {
		return nil, err
	}

	text, err := io.ReadAll(z)
	if err != nil {
		return nil, err
	}

	var m collector.ExportLogsServiceRequest
	if err := proto.Unmarshal(text, &m); err != nil {
		return nil, err
	}
	if len(m.ResourceLogs) != 1 || len(m.ResourceLogs[0].ScopeLogs) != 1 || len(m.ProtoReflect().GetUnknown()) > 0 {
		return nil, fmt.Errorf("the request has another form: %v", &m)
	}
	if about := attributesOf(m.ResourceLogs[0].Resource.Attributes); about["service.name"] != "bizra" || about["bizra.region"] != "oslo" {
		return nil, fmt.Errorf("the resource is %v", about)
	}

	records := m.ResourceLogs[0].ScopeLogs[0].LogRecords
	if len(records) == 0 {
		return nil, errors.New("the request has no records")
	}

	for _, r := range records {
		a := attributesOf(r.Attributes)
		if len(a) != len(r.Attributes) || a["log.record.uid"] == "" || r.TimeUnixNano == 0 || r.ObservedTimeUnixNano == 0 || r.Body == nil {
			return nil, fmt.Errorf("a record has no id, time or body, or an attribute twice: %v", r)
		}
	}

	return records, nil
}

func attributesOf(list attributes) map[string]string {
	m := map[string]string{}
	for _, kv := range list {
		text := kv.Value.GetStringValue()
		if n := kv.Value.GetIntValue(); n != 0 {
			text = fmt.Sprint(n)
		}
		for _, v := range kv.Value.GetArrayValue().GetValues() {
			text += v.GetStringValue() + ";"
		}
		m[kv.Key] = text
	}

	return m
}

// acceptedCalls lists the calls and verdicts of the accepted records, sorted.
func (r *fakeReceiver) acceptedCalls() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	list := []string{}
	for _, a := range r.accepted {
		list = append(list, attributesOf(a.Attributes)["bizra.call.id"]+" "+attributesOf(a.Attributes)["bizra.verdict"])
	}
	slices.Sort(list)
	return list
}

// waitForCalls waits until the receiver has accepted these calls, each once.
func (r *fakeReceiver) waitForCalls(want ...string) {
	r.t.Helper()
	slices.Sort(want)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()

	accepted := func() int {
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.accepted)
	}

	for began := time.Now(); accepted() < len(want) && time.Since(began) < time.Minute; {
		<-tick.C
	}

	got := r.acceptedCalls()
	if !slices.Equal(got, want) {
		r.t.Fatalf("the receiver has %d records, %.300q; want %d, %.300q", len(got), got, len(want), want)
	}
}

func (r *fakeReceiver) setResponder(respond func([]*logs.LogRecord) (int, int64)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.respond = respond
}

func openIndex(t *testing.T, path string) *callindex.Index {
	t.Helper()
	x, err := callindex.Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func newIndex(t *testing.T) *callindex.Index {
	x := openIndex(t, filepath.Join(t.TempDir(), "x.db"))
	t.Cleanup(func() {
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	})
	return x
}

// addCalls adds allowed calls, one a second, and returns the expected records.
func addCalls(t *testing.T, x *callindex.Index, from, to int) (want []string) {
	t.Helper()
	err := x.Write(t.Context(), func(w *callindex.Writer) error {
		for i := from; i < to; i++ {
			entry, at := int64(i), noon.Add(time.Duration(i)*time.Second)
			want = append(want, fmt.Sprintf("%d allowed", i))
			if err := w.Add(at, &callindex.Row{Record: fmt.Sprint(i), Row: calls.Row{Call: wire.Call{Entry: &entry, Digest: "d", At: at.Format(time.RFC3339), AgentID: "ada.codex", Tool: "Bash", Verdict: outcome.Allowed}}}); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return want
}

// startExporter runs an exporter that does not wait long. stop ends it.
func startExporter(t *testing.T, x *callindex.Index, url string) (e *Exporter, stop func()) {
	t.Helper()
	e, err := New(t.Context(), x, Config{
		Receiver: Receiver{URL: url},
		Region:   "oslo",
		Version:  "test",
		Log:      slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}

	e.interval = time.Millisecond
	ctx, cancel := context.WithCancel(t.Context())
	var work sync.WaitGroup
	work.Go(func() { e.Run(ctx) })
	stop = func() { cancel(); work.Wait() }
	t.Cleanup(stop)
	return e, stop
}

// TestExporter_DeliversOnceDespiteReceiverFailures checks that every call arrives exactly once, except those that the
// receiver rejects permanently.
func TestExporter_DeliversOnceDespiteReceiverFailures(t *testing.T) {
	has := func(records []*logs.LogRecord, id string) bool {
		return slices.ContainsFunc(records, func(r *logs.LogRecord) bool {
			return attributesOf(r.Attributes)["bizra.call.id"] == id
		})
	}

	failFirst := func(requests int, status int) func([]*logs.LogRecord) (int, int64) {
		return func([]*logs.LogRecord) (int, int64) {
			requests--
			if requests >= 0 {
				return status, 0
			}
			return http.StatusOK, 0
		}
	}

	failAt := func(id string, times int) func([]*logs.LogRecord) (int, int64) {
		return func(records []*logs.LogRecord) (int, int64) {
			if has(records, id) && times > 0 {
				times--
				return http.StatusInternalServerError, 0
			}
			return http.StatusOK, 0
		}
	}

	for _, c := range []struct {
		name       string
		respond    func([]*logs.LogRecord) (int, int64)
		retryAfter string
		refused    []string // calls that do not arrive
		requests   int      // at least
	}{
		{"none", nil, "", nil, 3},
		{"it is down", failFirst(5, http.StatusServiceUnavailable), "", nil, 8},
		{"it is busy", failFirst(1, http.StatusTooManyRequests), "1", nil, 4},
		{"the token was wrong", failFirst(5, http.StatusUnauthorized), "", nil, 8},
		{"it recovers after it refused a record alone", failFirst(8, http.StatusInternalServerError), "", nil, 12},
		{"it fails at everything for a while", failFirst(9, http.StatusInternalServerError), "", nil, 12},
		{"it fails at a record many times", failAt("700", faultsMax/2), "", nil, faultsMax / 2},
		{"it always fails at a record", failAt("700", math.MaxInt), "", []string{"700 allowed"}, faultsMax},
		{"it takes a hundred records at a time", func(records []*logs.LogRecord) (int, int64) {
			if len(records) > 100 {
				return http.StatusRequestEntityTooLarge, 0
			}
			return http.StatusOK, 0
		}, "", nil, 15},
		{"it refuses a record", func(records []*logs.LogRecord) (int, int64) {
			if has(records, "700") {
				return http.StatusBadRequest, 0
			}
			return http.StatusOK, 0
		}, "", []string{"700 allowed"}, 6},
		{"it refuses the first record with others", func(records []*logs.LogRecord) (int, int64) {
			if has(records, "0") {
				return http.StatusOK, 1
			}
			return http.StatusOK, 0
		}, "", []string{"0 allowed"}, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			x, r := newIndex(t), newFakeReceiver(t)
			r.respond = c.respond
			if c.retryAfter != "" {
				r.header.Set("Retry-After", c.retryAfter)
			}

			want := slices.DeleteFunc(addCalls(t, x, 0, 1200), func(s string) bool { return slices.Contains(c.refused, s) })
			began := time.Now()
			e, stop := startExporter(t, x, r.URL)
			r.waitForCalls(want...)
			waitUntilAllSent(t, x)
			stop()
			if metricstest.Count(t, e.refused) != float64(len(c.refused)) || metricstest.Count(t, e.sent) != float64(len(want)) || r.requests < c.requests {
				t.Errorf("%v calls were sent and %v refused in %d requests; want %d, %d, and at least %d",
					metricstest.Count(t, e.sent), metricstest.Count(t, e.refused), r.requests, len(want), len(c.refused), c.requests)
			}
			if c.retryAfter != "" && time.Since(began) < time.Second {
				t.Errorf("it took %v, although the receiver asked for a second", time.Since(began))
			}
		})
	}
}

// waitUntilAllSent waits until there are no calls to send.
func waitUntilAllSent(t *testing.T, x *callindex.Index) {
	t.Helper()
	var n int64
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()

	for range 2000 {
		var err error
		if n, err = x.CountUnsent(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n == 0 {
			return
		}
		<-tick.C
	}

	t.Fatalf("%d calls are still to be sent", n)
}

// TestExporter_ResumesAfterRestart stops the exporter and closes the index while the receiver is down after the first
// batch.
func TestExporter_ResumesAfterRestart(t *testing.T) {
	path, r := filepath.Join(t.TempDir(), "x.db"), newFakeReceiver(t)
	x := openIndex(t, path)
	want := addCalls(t, x, 0, 1200)
	down := make(chan struct{})
	r.respond = func([]*logs.LogRecord) (int, int64) {
		if r.requests == 1 {
			return http.StatusOK, 0
		}
		if r.requests == 2 {
			close(down)
		}
		return http.StatusBadGateway, 0
	}

	_, stop := startExporter(t, x, r.URL)
	<-down
	stop()
	if err := x.Close(); err != nil {
		t.Fatal(err)
	}

	r.waitForCalls(want[:batchMax]...)
	r.setResponder(nil)
	x = openIndex(t, path)
	_, stop = startExporter(t, x, r.URL)
	r.waitForCalls(want...)
	stop()
	if err := x.Close(); err != nil {
		t.Error(err)
	}
}

// TestExporter_SendsLateAndChangedCalls adds an old call after newer ones were sent, and changes calls before, while
// and after they are sent.
func TestExporter_SendsLateAndChangedCalls(t *testing.T) {
	x, r := newIndex(t), newFakeReceiver(t)
	setVerdict := func(entry int64, verdict outcome.Verdict) {
		err := x.Write(t.Context(), func(w *callindex.Writer) error {
			return w.Change(w.FindRecord(fmt.Sprint(entry)), func(row *callindex.Row) { row.Verdict = verdict })
		})
		if err != nil {
			t.Error(err)
		}
	}

	addCalls(t, x, 10, 12)
	setVerdict(10, outcome.Held)
	r.respond = func(records []*logs.LogRecord) (int, int64) {
		if r.requests == 1 {
			setVerdict(11, outcome.Held)
		}
		return http.StatusOK, 0
	}

	startExporter(t, x, r.URL)
	want := []string{"10 held", "11 allowed", "11 held"}
	r.waitForCalls(want...)
	setVerdict(10, outcome.Allowed)
	want = append(want, "10 allowed")
	r.waitForCalls(want...)
	r.waitForCalls(append(want, addCalls(t, x, 3, 4)...)...)
}

func TestExporter_OmitsCommandsIfConfigured(t *testing.T) {
	calls := []callindex.Unsent{{Call: wire.Call{Tool: "Bash", Command: "login hunter", Part: "login hunter"}}}
	for _, without := range []bool{false, true} {
		e := &Exporter{cfg: Config{Receiver: Receiver{WithoutCommands: without}}}
		if sent := e.buildRequest(calls).String(); strings.Contains(sent, "hunter") == without || !strings.Contains(sent, "Bash") {
			t.Errorf("WithoutCommands is %v, and the request is %s", without, sent)
		}
	}
}

// TestExporter_DoesNotFollowRedirect checks that a token does not follow a redirect to another host.
func TestExporter_DoesNotFollowRedirect(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("another host got %v", r.Header)
	}))
	defer other.Close()

	asked := make(chan struct{}, 100)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
		select {
		case asked <- struct{}{}:
		default:
		}
	}))
	defer s.Close()

	x := newIndex(t)
	addCalls(t, x, 0, 1)
	_, stop := startExporter(t, x, s.URL)
	<-asked
	<-asked // the first response has been handled
	stop()
	if n, err := x.CountUnsent(t.Context()); err != nil || n != 1 {
		t.Errorf("%d calls are to be sent, %v; want the one that nobody accepted", n, err)
	}
}
