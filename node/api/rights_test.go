package api_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
)

// TestRateLimit_PerToken: a token has its own limit, from any address.
func TestRateLimit_PerToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would refill the limit
		cfg, secrets := configWithTokens()
		cfg.RequestsPerSecond = 5
		s, _ := newServer(t, &fakeBackend{}, cfg)
		codes := ""
		for range 6 {
			codes += fmt.Sprint(doRequest(s, "GET", "/v1/status", "", "Authorization", "Bearer "+secrets[auth.Agent]).Code, " ")
		}
		if codes != "200 200 200 200 200 429 " {
			t.Errorf("six requests with one token: %s", codes)
		}
	})
}

func TestRateLimit_ReaderIsNotDowngradedToAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newServer(t, &fakeBackend{}, api.Config{RequestsPerSecond: 1})
		for range 100 {
			if (visitor{token: readerToken}).send(s, http.MethodGet, "/v1/entries/0", "").Code == http.StatusTooManyRequests {
				return
			}
		}
		t.Error("none of 100 requests in one instant got status 429, want the rate enforced")
	})
}

func TestDNSRebinding_AppliesOnlyToLoopback(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{Open: true})
	for _, c := range []struct {
		local, host string
		want        int
	}{
		{"127.0.0.1", "site.example", http.StatusForbidden},
		{"127.0.0.1", "", http.StatusOK},
		{"192.0.2.1", "site.example", http.StatusOK},
	} {
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(c.local)})
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/entries/0", nil)
		r.Host = c.host

		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("a request to %s for the host %q: got %d %s, want %d", c.local, c.host, w.Code, w.Body, c.want)
		}
	}
}

// TestDNSRebinding_AllowsOnlyLocalHostNames: a site gives its name the address 127.0.0.1, and requests what the node
// shows to users of this machine.
func TestDNSRebinding_AllowsOnlyLocalHostNames(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{Open: true})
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

// A web site gives its name the address 127.0.0.1.
func TestDNSRebinding_BlocksReadsOverTCP(t *testing.T) {
	for name, cfg := range map[string]api.Config{"default": configWithOriginLine(), "open entries": {Open: true}} {
		s, _ := newServer(t, &fakeBackend{certifiedSize: 40}, cfg)
		server := httptest.NewServer(s.Handler())
		for _, path := range []string{
			"/v1/proofs/" + knownDigest + "/bundle", "/v1/agents", "/v1/sessions", "/v1/status",
		} {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+path, nil)
			r.Host = "evil.example:8420"
			res, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			res.Body.Close()
			if res.StatusCode == http.StatusOK {
				t.Errorf("%s: evil.example reads %.24s", name, path)
			}
		}

		server.Close()
	}
}

// TestDNSRebinding_BlocksEveryRoute tries every route with the name of a web site. Only a valid token makes the node
// respond.
func TestDNSRebinding_BlocksEveryRoute(t *testing.T) {
	withTokens, secrets := configWithTokens()
	for name, cfg := range map[string]api.Config{
		"default":      configWithOriginLine(),
		"open entries": {Open: true},
		"tokens":       withTokens,
	} {
		s, _ := newServer(t, &fakeBackend{certifiedSize: 40}, cfg)
		for _, target := range allRequestTargets("7", knownDigest, "known") {
			for _, method := range []string{http.MethodGet, http.MethodPost} {
				for _, token := range []string{"", "invented"} {
					site := visitor{token: token, host: "evil.example:8420"}
					if w := site.send(s, method, target, ""); w.Code != http.StatusForbidden && w.Code != http.StatusTemporaryRedirect {
						t.Errorf("%s: %s %s for evil.example: %d, want 403", name, method, target, w.Code)
					}
				}
			}
		}
	}

	s, _ := newServer(t, &fakeBackend{}, withTokens)
	if w := (visitor{token: secrets[auth.Agent], host: "proxy.example"}).send(s, http.MethodGet, "/v1/status", ""); w.Code != http.StatusOK {
		t.Errorf("a token through a proxy on this machine: %d %s", w.Code, w.Body)
	}
}

// TestDNSRebinding_AllowsCallbackHost sends the host name of the callback, as a proxy on the node's machine may.
func TestDNSRebinding_AllowsCallbackHost(t *testing.T) {
	provider := httptest.NewServer(http.NotFoundHandler())
	defer provider.Close()

	control, err := auth.NewSSO(&auth.Provider{
		Issuer: provider.URL, Client: "bizra", Callback: "https://bizra.example/login/callback",
		Rules: []auth.Rule{{Role: auth.Reader, Claim: "groups", Value: "all"}},
	})
	if err != nil {
		t.Fatal(err)
	}

	s, _ := newServer(t, &fakeBackend{}, api.Config{SSO: control})
	for _, c := range []struct {
		host, token, path string
		want              int
	}{
		{"bizra.example", "", "/static/app.css", http.StatusOK},
		{"bizra.example", "", "/v1/status", http.StatusUnauthorized},
		{"evil.example", "", auth.LoginPath, http.StatusForbidden},
		{"proxy.example", "of.the.provider", "/v1/status", http.StatusServiceUnavailable},
	} {
		if w := (visitor{token: c.token, host: c.host}).send(s, http.MethodGet, c.path, ""); w.Code != c.want {
			t.Errorf("GET %s for %s: %d, want %d", c.path, c.host, w.Code, c.want)
		}
	}
}
