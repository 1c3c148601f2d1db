package node

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestANodeSaysWhomItWaitsFor: the message has the address of a bootstrap voter that is down, or says that there is
// none.
func TestANodeSaysWhomItWaitsFor(t *testing.T) {
	check.E2E(t)

	const nobody = "/ip4/127.0.0.1/tcp/1"
	fed := fsmtest.New(1, 3, func(d *federation.Document) { d.Regions[0].Voters[1].Addresses = []string{nobody} })
	n, err := Start(t.Context(), Config{DataDir: fed.DataDir(t, "a", 0), Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()

	says := func() bool {
		reason := n.NotReady()
		return strings.Contains(reason, "waiting for a-2 ("+nobody+": ") && strings.Contains(reason, "refused), a-3 (no known address")
	}
	if !check.Within(check.Patience, says) {
		t.Errorf("it says: %s", n.NotReady())
	}
}

// TestAnEmptyLedgerAnswersNoRead: before the first entry, a read gets 503, so that the client tries again.
func TestAnEmptyLedgerAnswersNoRead(t *testing.T) {
	check.E2E(t)

	n, err := Start(t.Context(), Config{
		DataDir: fsmtest.New(1, 3).DataDir(t, "a", 0),
		Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
		HTTP:    HTTPInMemory,
		API:     api.Config{Open: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()

	if !check.Within(check.Patience, func() bool { return n.Read(func(*fsm.View) error { return nil }) == nil }) {
		t.Fatal("the node does not open its state")
	}

	get := func(path string, want int) {
		t.Helper()
		w := httptest.NewRecorder()
		n.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost"+path, nil))
		if w.Code != want {
			t.Errorf("%s: status %d, want %d: %s", path, w.Code, want, w.Body)
		}
	}

	for _, path := range []string{
		"/v1/policy", "/v1/federation", "/v1/market", "/v1/agents", "/v1/agents/ada", "/v1/sessions/one",
	} {
		get(path+"?consistency=stale", http.StatusServiceUnavailable)
	}

	for _, path := range []string{"/v1/status", "/v1/network", "/network"} { // operators need these to find out why a node is not ready
		get(path, http.StatusOK)
	}
}
