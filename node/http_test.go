package node

import (
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/otlp"
	"github.com/bizra/bizra/test/kit/check"
)

// tracingTransport sends each request as a part of one trace.
type tracingTransport struct{ http.Transport }

func (c *tracingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(trace.Header, "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	return c.Transport.RoundTrip(r)
}

// TestOTLP_ExportsCallsAndTraces records a call at a node and waits for it at a receiver of OpenTelemetry logs and
// traces.
func TestOTLP_ExportsCallsAndTraces(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	got := make(chan string, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		z, err := gzip.NewReader(r.Body)
		if err != nil {
			t.Error(err)
			return
		}
		text, err := io.ReadAll(z)
		if err != nil {
			t.Error(err)
		}
		got <- string(text)
	}))
	defer receiver.Close()

	dir := fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration).DataDir(t, "a", 0)
	n, err := Start(t.Context(), Config{
		DataDir:       dir,
		HTTP:          "127.0.0.1:0",
		API:           api.Config{Open: true},
		CallIndexPath: filepath.Join(dir, datadir.FileCallIndex),
		Logs:          otlp.Receiver{URL: receiver.URL},
		Traces:        otlp.Receiver{URL: receiver.URL},
		Version:       "test",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer closeNode(t, n)

	awaitReady(t, n)
	c, err := client.New(client.Config{
		URLs:       []string{n.HTTPAddress()},
		HTTPClient: &http.Client{Transport: new(tracingTransport)},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	r, err := c.OpenSession(t.Context(), "s1", client.Sender{Key: key, AgentID: "ada.builder"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Do(t.Context(), client.Action{
		Tool: "bash", Description: "A call of a test.", Effects: []effect.Effect{{Does: "run", What: "code", Where: "project"}},
		Input: map[string]any{"command": "go test"},
	},
		func(context.Context) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if err := r.Close(t.Context()); err != nil { // reports the result
		t.Fatal(err)
	}

	var all string
	deadline := time.After(time.Minute)
	for _, want := range []string{
		"gen_ai.agent.id", "ada.builder", "bizra.region", "run project code", "allowed", "done", "POST /v1/proofs",
		"seal", "certify",
	} {
		for !strings.Contains(all, want) {
			select {
			case text := <-got:
				all += text
			case <-deadline:
				t.Fatalf("the receiver got %q, which does not have %s", all, want)
			}
		}
	}
}

// TestPrivateSocket_GrantsOperatorRole uses a data directory that is too long for the address of a socket.
func TestPrivateSocket_GrantsOperatorRole(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 40))
	if err := os.Rename(fed.DataDir(t, "a", 0), dir); err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(dir, datadir.FileSocket)

	register := func(url, agent string) error {
		c, err := client.New(client.Config{URLs: []string{url}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		proof := fed.Operator("a", time.Now().UnixMilli()).Register("a", fed.Agent(agent, 0))
		_, err = c.Submit(t.Context(), proof.Canonical())
		return err
	}

	for _, address := range []string{"", "127.0.0.1:0"} {
		n, err := Start(t.Context(), Config{DataDir: dir, HTTP: address, Socket: true})
		if err != nil {
			t.Fatal(err)
		}
		awaitReady(t, n)

		if info, err := os.Stat(socket); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the socket is %v (%v), want mode 0600", info, err)
		}
		if address == "" {
			if err := register(n.LocalAddress(), "builder"); err != nil {
				t.Errorf("an operator's action through the socket: %v", err)
			}
		} else if err := register(n.HTTPAddress(), "backdoor"); err == nil || !strings.Contains(err.Error(), "no login") {
			t.Errorf("an operator's action on loopback: got %v, want that it needs a login", err)
		}

		closeNode(t, n)
		if _, err := os.Stat(socket); err == nil {
			t.Error("the socket outlives its node")
		}
	}
}

// TestTrackTrace_WaitsForLastEntry: the trace of a request continues until its last entry is sealed and certified.
func TestTrackTrace_WaitsForLastEntry(t *testing.T) {
	entry := func(index int64) submit.Result {
		return submit.Result{Receipt: fsm.Receipt{HasEntry: true, Index: index}}
	}
	parent := trace.Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	traced := oteltrace.ContextWithSpanContext(t.Context(), parent)
	for name, c := range map[string]struct {
		outcomes  []submit.Result
		certified int64
		steps     int
	}{
		"no entry":                  {[]submit.Result{{Reject: &pci.Reject{}}, {Receipt: fsm.Receipt{}}}, 9, 0},
		"one of two is attested":    {[]submit.Result{entry(4), entry(5)}, 5, 0},
		"both of them are attested": {[]submit.Result{entry(4), entry(5)}, 6, 2},
	} {
		spans := trace.NewRecorder()
		s := &httpServer{tracker: trace.NewTracker(spans)}
		s.trackTrace(traced, c.outcomes)
		ended, cancel := context.WithCancel(t.Context())
		cancel() // Run checks before it waits
		size := func() int64 { return c.certified }
		s.tracker.Run(ended, func() <-chan struct{} { return nil }, size, size)
		if steps := len(spans.Take(10)); steps != c.steps {
			t.Errorf("%s: %d steps were recorded, want %d", name, steps, c.steps)
		}
	}

	new(httpServer).trackTrace(traced, []submit.Result{entry(1)}) // a node without a receiver of traces
}
