package api_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/sdk/wire"
)

// TestPagesForPeople: a user who may not read entries sees how to get access, and the state of the region.
func TestPagesForPeople(t *testing.T) {
	s, _ := newServer(t, &fake{}, withOrigin())
	for _, c := range []struct {
		path   string
		status int
		text   string
	}{
		{"/calls", http.StatusForbidden, "bizra login INVITATION"},
		{"/calls/7", http.StatusForbidden, "You need the reader role"},
		{"/governance", http.StatusOK, "You need the reader role"},
		{"/models", http.StatusOK, "You need the reader role to view model usage"},
		{"/memory", http.StatusForbidden, "You need the reader role to view memories"},
		{"/network", http.StatusOK, "<h1>"},
		{"/static/app.css", http.StatusOK, ":root"},
	} {
		w := call(s, http.MethodGet, c.path, "")
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.text) {
			t.Errorf("GET %s: status %d, want %d and %q in\n%s", c.path, w.Code, c.status, c.text, w.Body)
		}
	}

	if w := call(s, http.MethodPost, "/approvals/k7f2", ""); w.Code != http.StatusMethodNotAllowed {
		t.Errorf("a decision is answered %d by a node, which has no commands", w.Code)
	}
	if w := call(s, http.MethodPost, "/memory", "text=deploy"); w.Code != http.StatusForbidden {
		t.Errorf("a stranger's search of the memories is answered %d, want 403", w.Code)
	}
	if w := call(s, http.MethodGet, "/nothing", ""); w.Code != http.StatusNotFound || w.Header().Get("Content-Type") != wire.MediaProblem {
		t.Errorf("an unknown path is answered %d, %s", w.Code, w.Header().Get("Content-Type"))
	}
}

// TestWebSitesCannotReadThisMachine: a site gives its name the address 127.0.0.1, and requests what the node
// shows to users of this machine.
func TestWebSitesCannotReadThisMachine(t *testing.T) {
	s, _ := newServer(t, &fake{}, api.Config{Open: true})
	server := httptest.NewServer(s.Handler())
	defer server.Close()

	for host, refused := range map[string]bool{
		"evil.example:8420": true,
		"":                  false,
		"localhost:8420":    false,
		"[::1]:8420":        false,
	} {
		for _, path := range []string{"/network", "/v1/calls"} { // the node has no index, but says so only to those who may read it
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+path, nil)
			if err != nil {
				t.Fatal(err)
			}

			r.Host = host
			res, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			if err := res.Body.Close(); err != nil || (res.StatusCode == http.StatusForbidden) != refused {
				t.Errorf("GET %s from %q: %s (%v), want that it is refused: %v", path, host, res.Status, err, refused)
			}
		}
	}
}
