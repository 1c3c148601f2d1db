package operate

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// dialFakeNode returns the client of a node that has a fixed JSON response for each path.
func dialFakeNode(t *testing.T, responses map[string]any) *client.Client {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", wire.MediaJSON)
		if err := json.NewEncoder(w).Encode(responses[r.URL.Path]); err != nil {
			t.Errorf("respond to %s: %v", r.URL.Path, err)
		}
	}))
	t.Cleanup(server.Close)

	c := check.Must(client.New(client.Config{URLs: []string{server.URL}}))
	t.Cleanup(c.Close)
	return c
}

var errInjected = errors.New("injected fault")

// scriptedNode is a transport with a response for each "path?parameter=value", or else for each path. A []byte is sent
// as it is, and a [*wire.Problem] with its status. Other paths are not found.
type scriptedNode struct {
	responses map[string]any
	failAt    int // number of the request that fails, from 1
	requests  int
}

func (n *scriptedNode) RoundTrip(r *http.Request) (*http.Response, error) {
	if n.requests++; n.requests == n.failAt {
		return nil, errInjected
	}

	body, found := n.responses[r.URL.Path]
	for name, values := range r.URL.Query() {
		if exact, ok := n.responses[r.URL.Path+"?"+name+"="+values[0]]; ok {
			body, found = exact, true
		}
	}
	if !found {
		body = &wire.Problem{Status: http.StatusNotFound}
	}

	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", wire.MediaJSON)
	if problem, ok := body.(*wire.Problem); ok {
		w.Header().Set("Content-Type", wire.MediaProblem)
		w.WriteHeader(problem.Status)
	}
	text, isRaw := body.([]byte)
	if !isRaw {
		text = check.Must(json.Marshal(body))
	}
	check.Must(w.Write(text))
	return w.Result(), nil
}

func (n *scriptedNode) dial() *client.Client {
	cfg := client.Config{URLs: []string{"http://node"}, HTTPClient: &http.Client{Transport: n}, RetriesMax: -1}
	return check.Must(client.New(cfg))
}

func dialScriptedNode(responses map[string]any) *client.Client {
	return (&scriptedNode{responses: responses}).dial()
}

// failEachRequest fails the first request of run, then the second, and so on. run must report each fault, and succeed
// without one.
func failEachRequest(t *testing.T, responses map[string]any, run func(*client.Client) error) {
	t.Helper()
	for failAt := 1; ; failAt++ {
		node := &scriptedNode{responses: responses, failAt: failAt}
		err := run(node.dial())
		if node.requests < failAt {
			check.NoError(t, err)
			if failAt == 1 {
				t.Error("no fault was injected")
			}
			return
		}
		if !errors.Is(err, errInjected) {
			t.Errorf("request %d failed, but the error is %v", failAt, err)
		}
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil {
		t.Errorf("got no error, want one with %q", text)
	} else if !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

// federationResponses are those of a node of region "a".
func federationResponses(fed *fsmtest.Federation) map[string]any {
	return map[string]any{"/v1/federation": wire.Federation{Region: "a", Document: fed.Document.Canonical()}}
}

func hexKey(key pci.Signer) string { return federation.Key(key.Public()).String() }
