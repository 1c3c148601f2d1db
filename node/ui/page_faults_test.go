package ui_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const injectedFault = "The disk is failing."

// faultyTransport fails the requests for one path, and records the paths of all.
type faultyTransport struct {
	mu      sync.Mutex
	failing string
	paths   map[string]bool
}

// failPath sets the path that fails, and returns those that were requested since the last call.
func (f *faultyTransport) failPath(path string) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	requested := slices.Sorted(maps.Keys(f.paths))
	f.failing, f.paths = path, map[string]bool{}
	return requested
}

func (f *faultyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	f.paths[r.URL.Path] = true
	fails := r.URL.Path == f.failing
	f.mu.Unlock()
	if !fails {
		return http.DefaultTransport.RoundTrip(r)
	}

	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", wire.MediaProblem)
	w.WriteHeader(http.StatusInternalServerError)
	err := json.NewEncoder(w).Encode(wire.Problem{Status: http.StatusInternalServerError, Detail: injectedFault})
	return w.Result(), err
}

// A page that hides a failed request would show "nothing has happened" as a fact.
func TestPages_ReportEachFailedRequest(t *testing.T) {
	check.E2E(t)

	pages, n, region := newRegionSite(t, fsmtest.Market)
	rig := &rulesRig{site: pages, region: region, operator: client.Operator(n.Operator)}
	rig.bot = rig.register(operate.Agent{ID: "bot", Owner: "acme"})
	entry := rig.submitCall("look", nil)

	transport := &faultyTransport{paths: map[string]bool{}}
	faulty := check.Must(client.New(client.Config{
		URLs: []string{n.URL}, RetriesMax: -1, HTTPClient: &http.Client{Transport: transport},
	}))
	defer faulty.Close()
	s := newSite(t, func(cfg *ui.Config) { *cfg = ui.Config{Region: faulty, Status: region} })

	// What a page says instead of the fault, by page and request. With "", it only leaves out a detail.
	partial := map[string]string{
		"/calls /v1/calls/counts":                  "Failed to count the calls.",
		"/calls?agent=bot /v1/calls/agents":        "Failed to count the matching calls.",
		"/calls?agent=bot /v1/calls/counts":        "One agent made 1 matching call",
		"/governance /v1/policy":                   "The region is not responding",
		"/calls/" + entry + " /v1/calls/counts":    "Failed to count the calls.",
		"/calls/" + entry + " /v1/certificates":    "",
		"/calls/" + entry + " /v1/entries/DIGEST":  "",
		"/ledger/" + entry + " /v1/calls/" + entry: "",
		"/ledger/" + entry + " /v1/certificates":   "",

		// The session is then named without a link.
		"/calls/" + entry + " /v1/entries/sessions":  "",
		"/ledger/" + entry + " /v1/entries/sessions": "",
	}

	digest := regexp.MustCompile(`[0-9a-f]{64}`)
	for _, page := range []string{
		"/agents", "/calls", "/calls?agent=bot", "/calls/" + entry, "/ledger", "/ledger/" + entry, "/sessions/s1",
		"/governance", "/market", "/models", "/verify/federation.json",
	} {
		request := check.Must(http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+page, nil))
		check.Eventually(t, check.Patience, page+" is shown", func() bool {
			transport.failPath("")
			_, response := s.do(request)
			return response.StatusCode == http.StatusOK
		})

		paths := transport.failPath("")
		if len(paths) == 0 {
			t.Errorf("%s has made no request", page)
		}
		for _, path := range paths {
			if path == "/v1/approvals" {
				continue // the menu's badge is cached, so any page may request it
			}
			want, isPartial := partial[page+" "+digest.ReplaceAllString(path, "DIGEST")]
			if !isPartial {
				want = injectedFault
			}

			transport.failPath(path)
			check.Eventually(t, check.Patience, "the index has caught up", func() bool {
				text, response := s.do(request)
				isKnown := response.StatusCode != http.StatusServiceUnavailable
				if isKnown && !strings.Contains(withoutTags(text), want) {
					t.Errorf("%s %s: %s, want %q in: %.400s", page, path, response.Status, want, withoutTags(text))
				}
				return isKnown
			})
		}
	}
}

func TestPages_RefuseActionsWithoutLocalServices(t *testing.T) {
	check.E2E(t)

	s := newSite(t, func(cfg *ui.Config) { cfg.Approvals = nil })
	for _, path := range []string{"/approvals/abc", "/memory/abc/forget"} {
		expectWords(t, s.post(path, "same-origin", "", http.StatusNotFound), "Page not found.")
	}
}
