package api_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

// TestAccess_TokenAllowsOnlyItsRole checks that a token allows exactly what its role may do.
func TestAccess_TokenAllowsOnlyItsRole(t *testing.T) {
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, &fakeBackend{}, cfg)
	for _, c := range []struct {
		method, target, body string
		least                auth.Role
	}{
		{"GET", "/healthz", "", auth.Anonymous},
		{"GET", "/v1/policy", "", auth.Anonymous},
		{"POST", "/v1/proofs", signedProof(t, "session.open"), auth.Anonymous},
		{"GET", "/v1/status", "", auth.Agent},
		{"GET", "/metrics", "", auth.Agent},
		{"GET", "/network", "", auth.Agent},
		{"GET", "/tile/0/000.p/1", "", auth.Agent},
		{"GET", "/v1/proofs/" + knownDigest + "/attachments", "", auth.Reader},
		{"GET", "/v1/calls", "", auth.Reader},
		{"POST", "/v1/proofs", signedProof(t, "approval.grant"), auth.Approver},
		{"POST", "/v1/proofs", signedProof(t, "agent.register"), auth.Operator},
		{"POST", "/v1/proofs", signedProof(t, "region.voter"), auth.Operator},
		{"POST", "/v1/federation/adoptions", "{}", auth.Operator},
	} {
		for role, secret := range secrets {
			want := 0
			switch {
			case role >= c.least && (role != auth.Approver || c.least != auth.Reader):
			case secret == "":
				want = http.StatusUnauthorized
			default:
				want = http.StatusForbidden
			}

			var headers []string
			if secret != "" {
				headers = []string{"Authorization", "Bearer " + secret}
			}

			w := doRequest(s, c.method, c.target, c.body, headers...)
			refused := w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden
			if refused != (want != 0) || refused && w.Code != want {
				t.Errorf("as %v: %s %s %.60s: %d %s; want denial status %d (0: none)", role, c.method, c.target, c.body, w.Code, w.Body, want)
			}
			if refused && !strings.Contains(expectRecordedProblem(t, w, want).Detail, "operator") {
				t.Errorf("%s does not say who can help", w.Body)
			}
		}
	}

	// A batch has a result for each line.
	w := doRequest(s, "POST", "/v1/proofs", signedProof(t, "agent.revoke")+"\n"+signedProof(t, "session.open"), "Content-Type", wire.MediaNDJSON)
	if lines := strings.Split(w.Body.String(), "\n"); len(lines) != 3 || !strings.Contains(lines[0], `"status":401`) || !strings.Contains(lines[1], "SUCCESS") {
		t.Errorf("a batch: %s", w.Body)
	}
}

// TestAccess_EveryRouteEnforcesItsRole compares each refusal with the role of the route.
func TestAccess_EveryRouteEnforcesItsRole(t *testing.T) {
	closed, _ := newServer(t, &fakeBackend{closedRegistration: true}, configWithOriginLine())
	public, _ := newServer(t, &fakeBackend{}, configWithOriginLine())
	open, _ := newServer(t, &fakeBackend{closedRegistration: true}, api.Config{Open: true})
	wildcard := regexp.MustCompile(`\{[a-z.]+\}`)

	for who, c := range map[string]struct {
		at   *server
		from visitor
		has  auth.Role
	}{
		"a stranger on loopback":         {closed, visitor{}, auth.Anonymous},
		"the token of an operator's key": {closed, visitor{token: keyToken(fed.Operators["a"])}, auth.Anonymous},
		"the token of a login's key":     {closed, visitor{token: keyToken(loginKey(auth.Operator))}, auth.Anonymous},
		"a node's key":                   {closed, visitor{peer: fsmtest.Key("a-1")}, auth.Agent},
		"a reader's login":               {closed, visitor{peer: loginKey(auth.Reader)}, auth.Reader},
		"an operator's login":            {closed, visitor{peer: loginKey(auth.Operator)}, auth.Operator},
		"an operator's key in public":    {public, visitor{peer: fed.Operators["a"]}, auth.Agent},
		"a peer of an open node":         {open, visitor{peer: fsmtest.Key("a-1")}, auth.Agent},
		"a stranger at an open address":  {open, visitor{}, auth.Operator},
	} {
		for pattern, needs := range api.RouteRoles() {
			target := wildcard.ReplaceAllString(strings.TrimSuffix(pattern, "{$}"), knownDigest)
			w := c.from.send(c.at, http.MethodGet, target, "")
			if w.Code == http.StatusMethodNotAllowed {
				w = c.from.send(c.at, w.Header().Get("Allow"), target, "{}")
			}
			refused := w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden

			// A wrong parameter is refused first. Routes for lower roles may also ask for a certain key.
			tooMuch := c.has < needs && !refused && w.Code != http.StatusBadRequest
			isReport := pattern == "/v1/backups" || strings.HasPrefix(pattern, "/v1/audits/") ||
				strings.HasPrefix(pattern, "/v1/disk-checks/")
			tooLittle := c.has >= max(needs, auth.Reader) && needs > auth.Anonymous && refused && !isReport
			if tooMuch || tooLittle {
				t.Errorf("%s has the role %v, and %s needs %v: %d %.200s", who, c.has, pattern, needs, w.Code, w.Body)
			}
		}

		// A page reads through other routes, with the visitor's role.
		page := c.from.send(c.at, http.MethodGet, "/ledger/7", "")
		readsAll := page.Code == http.StatusOK && !strings.Contains(page.Body.String(), "You need the reader role to view agent-submitted data")
		if calls := c.from.send(c.at, http.MethodGet, "/calls", ""); c.has == auth.Agent && (readsAll || calls.Code != http.StatusForbidden) {
			t.Errorf("%s reads more through pages: whole entries %v, calls with status %d", who, readsAll, calls.Code)
		}
	}
}

// TestAccess_AnonymousGetsNoPageOrStream tries every route without a token. The constitution alone may name the region.
func TestAccess_AnonymousGetsNoPageOrStream(t *testing.T) {
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, &fakeBackend{}, cfg)
	for _, target := range allRequestTargets("7", knownDigest, "known") {
		for _, accept := range []string{"", "text/html", wire.MediaEvents} {
			w := visitor{accept: accept}.send(s, http.MethodGet, target, "")
			isPublic := strings.HasPrefix(target, "/static/app.") || strings.Contains(w.Body.String(), "<title>HTTP API")
			if w.Header().Get("Content-Type") == wire.MediaEvents || !isPublic && strings.Contains(w.Body.String(), `href="/governance"`) {
				t.Errorf("GET %s, Accept %q: a stranger gets a stream or a page: %d", target, accept, w.Code)
			}
		}
	}

	w := visitor{token: secrets[auth.Agent]}.send(s, http.MethodGet, "/network", "")
	if page := w.Body.String(); !strings.Contains(page, "Region <b>a</b>") || !strings.Contains(page, `href="/sessions"`) {
		t.Errorf("Network, after the requests of a stranger: %d %s", w.Code, page)
	}
}

func TestPolicy_MinimalHasOnlyHashes(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{})
	for prefer, hasRules := range map[string]bool{"other": true, wire.PreferMinimal: false} {
		body := doRequest(s, http.MethodGet, "/v1/policy", "", wire.HeaderPrefer, prefer).Body.String()
		if !strings.Contains(body, `"document_digest"`) || strings.Contains(body, `"constitution"`) != hasRules {
			t.Errorf("Prefer: %s got %.300s, want the digest, and rules: %v", prefer, body, hasRules)
		}
	}
}
