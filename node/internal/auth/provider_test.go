package auth

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
)

// fakeProvider is a provider that can lie. test/e2e/services has a real one.
type fakeProvider struct {
	*httptest.Server
	key         *ecdsa.PrivateKey
	down        atomic.Bool
	keyRequests atomic.Int64   // number of requests for its keys
	claims      map[string]any // of the token for the next login
	info        string         // the user data for the next login
}

func newFakeProvider(t *testing.T) *fakeProvider {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	p := &fakeProvider{key: key}
	inner := &oidctest.Server{
		Algorithms: []string{oidc.ES256},
		PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "k", Algorithm: oidc.ES256}},
	}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case p.down.Load():
			http.Error(w, "down", http.StatusBadGateway)
		case r.URL.Path == "/.well-known/openid-configuration" && p.info != "":
			_ = json.NewEncoder(w).Encode(map[string]any{
				"issuer":                                p.URL,
				"authorization_endpoint":                p.URL + "/auth",
				"token_endpoint":                        p.URL + "/token",
				"jwks_uri":                              p.URL + "/keys",
				"userinfo_endpoint":                     p.URL + "/info",
				"id_token_signing_alg_values_supported": []string{oidc.ES256},
			})
		case r.URL.Path == "/info":
			_, _ = io.WriteString(w, p.info)
		case r.URL.Path == "/token" && r.FormValue("code") == "used":
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, `{"error":"invalid_grant"}`)
		case r.URL.Path == "/token":
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(map[string]any{
				"access_token": "a",
				"token_type":   "Bearer",
				"id_token":     p.signToken(t, "k", p.claims),
			})
		default:
			if r.URL.Path == "/keys" {
				p.keyRequests.Add(1)
			}
			inner.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(p.Close)
	inner.SetIssuer(p.URL)
	return p
}

// signToken returns a token of ada with other claims, if there are any.
func (p *fakeProvider) signToken(t *testing.T, keyID string, others map[string]any) string {
	t.Helper()
	claims := map[string]any{
		"iss":            p.URL,
		"aud":            "bizra",
		"sub":            "7",
		"exp":            time.Now().Add(time.Hour).Unix(),
		"email":          "ada@example.org",
		"email_verified": true,
		"groups":         []string{"dev"},
	}

	maps.Copy(claims, others)
	text, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	return oidctest.SignIDToken(p.key, keyID, oidc.ES256, string(text))
}

func (p *fakeProvider) newSSO(t *testing.T) *SSO {
	t.Helper()
	c, err := NewSSO(&Provider{
		Issuer: p.URL,
		Client: "bizra",
		Secret: "s",
		Rules:  []Rule{{Reader, "groups", "dev"}, {Operator, "email", "ada@example.org"}, {Agent, "groups", "dev"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestSSO_ValidatesProviderTokens(t *testing.T) {
	p := newFakeProvider(t)
	c := p.newSSO(t)
	for name, tt := range map[string]struct {
		claims map[string]any
		want   Role
		fault  string
	}{
		"the highest role":            {nil, Operator, ""},
		"an address that is not hers": {map[string]any{"email_verified": false}, Reader, ""},
		"no role":                     {map[string]any{"email": "eve@example.org", "groups": "ops"}, 0, ""},
		"expired":                     {map[string]any{"exp": time.Now().Add(-time.Minute).Unix()}, 0, "expired"},
		"for another program":         {map[string]any{"aud": "wiki"}, 0, "audience"},
		"of another provider":         {map[string]any{"iss": "https://evil.example"}, 0, "different provider"},
	} {
		id, err := c.Identify(t.Context(), p.signToken(t, "k", tt.claims))
		if id.Role != tt.want || (err != nil) != (tt.fault != "") || err != nil && (!errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), tt.fault)) {
			t.Errorf("%s: %+v, %v; want %v and %q", name, id, err, tt.want, tt.fault)
		}
	}
}

// TestSSO_RateLimitsKeyFetches: anybody can send tokens with unknown keys.
func TestSSO_RateLimitsKeyFetches(t *testing.T) {
	p := newFakeProvider(t)
	c := p.newSSO(t)
	for range 50 {
		if _, err := c.Identify(t.Context(), p.signToken(t, "unknown", nil)[:200]+".x.y"); err == nil {
			t.Fatal("a broken token is valid")
		}
	}

	other := newFakeProvider(t)
	for range 50 {
		if _, err := c.Identify(t.Context(), other.signToken(t, rand.Text(), map[string]any{"iss": p.URL})); err == nil {
			t.Fatal("a token with another key is valid")
		}
	}

	if n := p.keyRequests.Load(); n == 0 || n > 2*keysBurst {
		t.Errorf("the provider was asked for its keys %d times", n)
	}
}

func TestSSO_RecoversFromProviderOutage(t *testing.T) {
	p := newFakeProvider(t)
	p.down.Store(true)
	c := p.newSSO(t)
	for range 2 {
		if _, err := c.Identify(t.Context(), p.signToken(t, "k", nil)); !errors.Is(err, ErrProvider) {
			t.Errorf("while the provider is down: %v", err)
		}
	}

	p.down.Store(false)
	c.provider.mu.Lock()
	c.provider.failed = time.Time{} // a while later
	c.provider.mu.Unlock()
	if id, err := c.Identify(t.Context(), p.signToken(t, "k", nil)); err != nil || id.Role != Operator {
		t.Errorf("when it is back: %+v, %v", id, err)
	}
}

func TestSSO_RejectsInvalidProviderConfig(t *testing.T) {
	rules := []Rule{{Reader, "sub", "7"}}
	for _, p := range []Provider{
		{},
		{Issuer: "login.example.org", Client: "c", Rules: rules},
		{Issuer: "ftp://x", Client: "c", Rules: rules},
		{Issuer: "https://x", Rules: rules},
		{Issuer: "https://x", Client: "c"},
	} {
		if _, err := NewSSO(&p); err == nil {
			t.Errorf("%+v is accepted", p)
		}
	}
}

// TestLoginHandler_AcceptsOnlyOwnProviderCallback: a browser is only signed in by the response to its own request.
func TestLoginHandler_AcceptsOnlyOwnProviderCallback(t *testing.T) {
	p := newFakeProvider(t)
	const usualInfo = `{"sub":"7"}`
	p.info = usualInfo
	h, err := NewLoginHandler(p.newSSO(t), nil)
	if err != nil {
		t.Fatal(err)
	}

	visit := func(target string, cookies []*http.Cookie) *http.Response {
		r := httptest.NewRequestWithContext(context.Background(), http.MethodGet, target, nil)
		for _, k := range cookies {
			r.AddCookie(k)
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Result()
	}

	const node = "https://bizra.example"
	for name, tt := range map[string]struct {
		claims  map[string]any
		state   string
		back    url.Values // in the address to which the browser returns
		info    string
		without bool // the cookie
		status  int
	}{
		"good":               {status: http.StatusSeeOther},
		"another state":      {state: "x", status: http.StatusForbidden},
		"another browser":    {without: true, status: http.StatusForbidden},
		"an old token":       {claims: map[string]any{"nonce": "old"}, status: http.StatusForbidden},
		"a token for others": {claims: map[string]any{"aud": "wiki"}, status: http.StatusForbidden},
		"a person without roles": {
			claims: map[string]any{"email": "eve@example.org", "groups": "ops"},
			status: http.StatusForbidden,
		},
		"a role in the user data": {
			claims: map[string]any{"email": "eve@example.org", "groups": "ops"},
			info:   `{"sub":"7","groups":["dev"]}`,
			status: http.StatusSeeOther,
		},
		"another user's data": {info: `{"sub":"8"}`, status: http.StatusServiceUnavailable},
		"a used code":         {back: url.Values{"code": {"used"}}, status: http.StatusForbidden},
		"the provider refuses": {
			back:   url.Values{"code": nil, "error": {"access_denied"}},
			status: http.StatusForbidden,
		},
		"the provider is busy": {
			back:   url.Values{"code": nil, "error": {"temporarily_unavailable"}},
			status: http.StatusServiceUnavailable,
		},
	} {
		res := visit(node+"/login/provider?next=/network", nil)
		to, err := url.Parse(res.Header.Get("Location"))
		if err != nil || to.Query().Get("code_challenge") == "" || to.Query().Get("redirect_uri") != node+"/login/callback" {
			t.Fatalf("%s: the browser goes to %s: %v", name, to, err)
		}

		p.claims = map[string]any{"nonce": to.Query().Get("nonce")}
		maps.Copy(p.claims, tt.claims)
		back := url.Values{"code": {"c"}, "state": {to.Query().Get("state") + tt.state}}
		maps.Copy(back, tt.back)
		p.info = cmp.Or(tt.info, usualInfo)
		cookies := res.Cookies()
		if tt.without {
			cookies = nil
		}

		res = visit(node+"/login/callback?"+back.Encode(), cookies)
		signedIn := false
		for _, k := range res.Cookies() {
			signedIn = signedIn || k.Name == cookieSecure
		}

		if res.StatusCode != tt.status || signedIn != (tt.status == http.StatusSeeOther) || signedIn && res.Header.Get("Location") != "/network" {
			t.Errorf("%s: %s to %q, signed in: %v", name, res.Status, res.Header.Get("Location"), signedIn)
		}
	}
}

func TestSSO_ApproverNeedsSeparateReaderRule(t *testing.T) {
	p := newFakeProvider(t)
	c := p.newSSO(t)
	approves := Rule{Approver, "email", "ada@example.org"}

	for group, want := range map[string]bool{"dev": true, "auditors": false} {
		c.SetRules([]Rule{approves, {Reader, "groups", group}})
		id, err := c.Identify(t.Context(), p.signToken(t, "k", nil))
		if err != nil || !id.Has(Approver) || id.Has(Reader) != want {
			t.Errorf("if the group %s reads, the approver is %+v (%v), want reader: %t", group, id, err, want)
		}
	}
}
