package node

import (
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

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

// traced sends each request as a part of one trace.
type traced struct{ http.Transport }

func (c *traced) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(trace.Header, "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	return c.Transport.RoundTrip(r)
}

// TestCallsGoToTheReceiverOfLogs records a call at a node and waits for it at a receiver of OpenTelemetry logs and
// traces.
func TestCallsGoToTheReceiverOfLogs(t *testing.T) {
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
		HTTPClient: &http.Client{Transport: new(traced)},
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
