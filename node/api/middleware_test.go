package api_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

func TestCheckMethod(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{})
	for _, c := range []struct{ method, target, allow string }{
		{"GET", "/v1/proofs", "POST"},
		{"PUT", "/v1/proofs", "POST"},
		{"POST", "/v1/status", "GET, HEAD"},
		{"DELETE", "/v1/sessions/x", "GET, HEAD"},
		{"POST", "/metrics", "GET, HEAD"},
		{"OPTIONS", "/v1/policy", "GET, HEAD"},
		{"GET", "/v1/federation/adoptions", "POST"},
		{"POST", "/v1/federation", "GET, HEAD"},
		{"POST", "/healthz", "GET, HEAD"},
	} {
		w := doRequest(s, c.method, c.target, "")
		expectRecordedProblem(t, w, 405)
		if got := w.Header().Get("Allow"); got != c.allow {
			t.Errorf("%s %s: Allow %q, want %q", c.method, c.target, got, c.allow)
		}
	}
}

func TestRequestID(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{})
	for given, kept := range map[string]bool{
		"job-7.A_b":             true,
		"":                      false,
		"a b":                   false,
		"ü":                     false,
		strings.Repeat("a", 64): true,
		strings.Repeat("a", 65): false,
	} {
		w := doRequest(s, "GET", "/v1/nothing", "", wire.HeaderRequestID, given)
		id := w.Header().Get(wire.HeaderRequestID)
		if (id == given) != kept || id == "" {
			t.Errorf("%q became %q", given, id)
		}
		if p := expectRecordedProblem(t, w, 404); p.Instance != "urn:bizra:request:"+id {
			t.Errorf("instance %q for %q", p.Instance, id)
		}
	}
}

func TestCacheControl_PrivateWithToken(t *testing.T) {
	f, _ := newCertifiedBackend(t)
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, f, cfg)
	w := doRequest(s, "GET", "/tile/0/000", "", "Authorization", "Bearer "+secrets[auth.Agent])
	if control := w.Header().Get("Cache-Control"); w.Code != http.StatusOK || strings.Contains(control, "public") {
		t.Errorf("a tile has the status %d and Cache-Control: %s", w.Code, control)
	}
}

// TestCacheControl_NeverPublicIfRoleRequired: a proxy would give its copy to anybody.
func TestCacheControl_NeverPublicIfRoleRequired(t *testing.T) {
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, &fakeBackend{certifiedSize: 40}, cfg)
	for _, target := range allRequestTargets(knownDigest, "known") {
		w := visitor{token: secrets[auth.Operator]}.send(s, http.MethodGet, target, "")
		if strings.Contains(w.Header().Get("Cache-Control"), "public") && (visitor{}).send(s, http.MethodGet, target, "").Code != http.StatusOK {
			t.Errorf("%s needs a role, and has Cache-Control: %s", target, w.Header().Get("Cache-Control"))
		}
	}
}
