package api_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

// An encoded slash selects the route of the hashes, whose handler must not return entries.
func TestSecurityEncodedSlashReadsNoEntries(t *testing.T) {
	withTokens, secrets := withRoles()
	for name, c := range map[string]struct {
		cfg     api.Config
		headers []string
	}{
		"nobody, at a node with open registration": {withOrigin(), nil},
		"the role agent": {
			withTokens, []string{"Authorization", "Bearer " + secrets[auth.Agent]},
		},
	} {
		s, _ := newServer(t, &fake{covers: 40}, c.cfg)
		if w := call(s, "GET", "/tile/entries%2F000.p/8", "", c.headers...); w.Code == http.StatusOK {
			t.Errorf("%s reads %d bytes of entries, with Cache-Control: %s",
				name, w.Body.Len(), w.Header().Get("Cache-Control"))
		}
	}
}

// A bundle contains the whole entry, and /v1/events?from=0 lists the digest of every entry.
func TestSecurityEntriesNeedAReader(t *testing.T) {
	withTokens, secrets := withRoles()
	for name, c := range map[string]struct {
		cfg     api.Config
		headers []string
	}{
		"nobody, at a node with open registration": {withOrigin(), nil},
		"the role agent": {
			withTokens, []string{"Authorization", "Bearer " + secrets[auth.Agent]},
		},
	} {
		s, _ := newServer(t, &fake{covers: 40}, c.cfg)
		if w := call(s, "GET", "/tile/entries/000.p/8", "", c.headers...); w.Code == http.StatusOK {
			t.Fatalf("%s: the test does not test", name)
		}
		for _, path := range []string{"/v1/proofs/" + knownDigest + "/bundle", "/v1/sessions/known/bundle"} {
			if w := call(s, "GET", path, "", c.headers...); strings.Contains(w.Body.String(), `"payload":`) {
				t.Errorf("%s reads what an agent sent: GET %.24s…: %d", name, path, w.Code)
			}
		}
	}
}

// A web site gives its name the address 127.0.0.1.
func TestSecurityWebSitesCannotReadAnyRoute(t *testing.T) {
	for name, cfg := range map[string]api.Config{"default": withOrigin(), "open entries": {Open: true}} {
		s, _ := newServer(t, &fake{covers: 40}, cfg)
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

// /static/ needs no token, so it must not lead to the pages.
func TestSecurityStrangersHoldNoStreams(t *testing.T) {
	cfg, secrets := withRoles()
	cfg.StreamsMax = 1
	s, _ := newServer(t, &fake{}, cfg)
	server := httptest.NewServer(s.Handler())
	defer server.Close()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	open := func(path, token string) int {
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+path, nil)
		r.Header.Set("Accept", wire.MediaEvents)
		r.Header.Set("Authorization", "Bearer "+token)
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { res.Body.Close() })
		return res.StatusCode
	}

	open("/static/a/b", "")
	if status := open("/v1/events", secrets[auth.Operator]); status != http.StatusOK {
		t.Errorf("a client without a token holds the stream, and an operator gets %d", status)
	}
}

// All users of the pages share one status, so it must not be read with the rights of whoever asks first.
func TestSecurityStrangersDoNotShareTheStatus(t *testing.T) {
	cfg, secrets := withRoles()
	operator := []string{"Authorization", "Bearer " + secrets[auth.Operator]}
	s, _ := newServer(t, &fake{}, cfg)
	call(s, "GET", "/static/a/b", "")
	if w := call(s, "GET", "/network", "", operator...); strings.Contains(w.Body.String(), "is not responding") {
		t.Error("after a request without a token, Network tells an operator that the region does not answer")
	}
}

// TestWebSitesReachNoRoute tries every route with the name of a web site. Only a valid token makes the node answer.
func TestWebSitesReachNoRoute(t *testing.T) {
	withTokens, secrets := withRoles()
	for name, cfg := range map[string]api.Config{
		"default":      withOrigin(),
		"open entries": {Open: true},
		"tokens":       withTokens,
	} {
		s, _ := newServer(t, &fake{covers: 40}, cfg)
		for _, target := range everyTarget("7", knownDigest, "known") {
			for _, method := range []string{http.MethodGet, http.MethodPost} {
				for _, token := range []string{"", "invented"} {
					site := visitor{token: token, host: "evil.example:8420"}
					if w := site.ask(s, method, target, ""); w.Code != http.StatusForbidden && w.Code != http.StatusTemporaryRedirect {
						t.Errorf("%s: %s %s for evil.example: %d, want 403", name, method, target, w.Code)
					}
				}
			}
		}
	}

	s, _ := newServer(t, &fake{}, withTokens)
	if w := (visitor{token: secrets[auth.Agent], host: "proxy.example"}).ask(s, http.MethodGet, "/v1/status", ""); w.Code != http.StatusOK {
		t.Errorf("a token through a proxy on this machine: %d %s", w.Code, w.Body)
	}
}

// TestStrangersGetNoPageAndNoStream tries every route without a token. The constitution alone may name the region.
func TestStrangersGetNoPageAndNoStream(t *testing.T) {
	cfg, secrets := withRoles()
	s, _ := newServer(t, &fake{}, cfg)
	for _, target := range everyTarget("7", knownDigest, "known") {
		for _, accept := range []string{"", "text/html", wire.MediaEvents} {
			w := visitor{accept: accept}.ask(s, http.MethodGet, target, "")
			if w.Header().Get("Content-Type") == wire.MediaEvents || !strings.HasPrefix(target, "/static/app.") && strings.Contains(w.Body.String(), `href="/governance"`) {
				t.Errorf("GET %s, Accept %q: a stranger gets a stream or a page: %d", target, accept, w.Code)
			}
		}
	}

	w := visitor{token: secrets[auth.Agent]}.ask(s, http.MethodGet, "/network", "")
	if page := w.Body.String(); !strings.Contains(page, "Region <b>a</b>") || !strings.Contains(page, `href="/sessions"`) {
		t.Errorf("Network, after the requests of a stranger: %d %s", w.Code, page)
	}
}

// TestLoginsWorkBehindALocalProxy sends the host name of the callback, as a proxy on the node's machine may.
func TestLoginsWorkBehindALocalProxy(t *testing.T) {
	provider := httptest.NewServer(http.NotFoundHandler())
	defer provider.Close()

	control, err := auth.NewSSO(&auth.Provider{
		Issuer: provider.URL, Client: "bizra", Callback: "https://bizra.example/login/callback",
		Rules: []auth.Rule{{Role: auth.Reader, Claim: "groups", Value: "all"}},
	})
	if err != nil {
		t.Fatal(err)
	}

	s, _ := newServer(t, &fake{}, api.Config{SSO: control})
	for _, c := range []struct {
		host, token, path string
		want              int
	}{
		{"bizra.example", "", "/static/app.css", http.StatusOK},
		{"bizra.example", "", "/v1/status", http.StatusUnauthorized},
		{"evil.example", "", auth.LoginPath, http.StatusForbidden},
		{"proxy.example", "of.the.provider", "/v1/status", http.StatusServiceUnavailable},
	} {
		if w := (visitor{token: c.token, host: c.host}).ask(s, http.MethodGet, c.path, ""); w.Code != c.want {
			t.Errorf("GET %s for %s: %d, want %d", c.path, c.host, w.Code, c.want)
		}
	}
}

// TestWebSitesReportNoBackup sends what a form of another site does. It would silence the alert for old backups.
func TestWebSitesReportNoBackup(t *testing.T) {
	s, _ := newServer(t, &fake{}, api.Config{Open: true})
	for site, want := range map[string]int{"": http.StatusOK, "cross-site": http.StatusForbidden} {
		if w := call(s, http.MethodPost, "/v1/backups", "", "Sec-Fetch-Site", site); w.Code != want {
			t.Errorf("with Sec-Fetch-Site %q: %d, want %d", site, w.Code, want)
		}
	}
}

func TestOnlyOperatorsAndTheBackupReaderReportABackup(t *testing.T) {
	cfg, secrets := withRoles()
	s, _ := newServer(t, &fake{}, cfg)
	for token, want := range map[string]int{
		secrets[auth.Reader]: http.StatusForbidden, secrets[auth.Approver]: http.StatusForbidden,
		secrets[auth.Operator]: http.StatusOK, backupToken: http.StatusOK,
	} {
		if w := (visitor{token: token}).ask(s, http.MethodPost, "/v1/backups", ""); w.Code != want {
			t.Errorf("%s gets %d %s, want %d", token, w.Code, w.Body, want)
		}
	}
}
