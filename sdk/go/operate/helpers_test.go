package operate

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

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
