package auth

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/test/kit/check"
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

		"issued to another audience": {map[string]any{"aud": []string{"wiki", "bizra"}, "azp": "wiki"}, 0, "azp"},
		"of a service account":       {map[string]any{"azp": "robot"}, Operator, ""},
		"issued to either audience":  {map[string]any{"aud": []string{"wiki", "bizra"}}, 0, "azp"},
		"also for another audience":  {map[string]any{"aud": []string{"wiki", "bizra"}, "azp": "bizra"}, Operator, ""},
		"without a subject":          {map[string]any{"sub": nil}, 0, "no subject"},
		"a logout without a type":    {map[string]any{"events": map[string]any{}}, 0, "neither an ID token"},
	} {
		id, err := c.Identify(t.Context(), p.signToken(t, "k", tt.claims))
		if id.Role != tt.want || (err != nil) != (tt.fault != "") || err != nil && (!errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), tt.fault)) {
			t.Errorf("%s: %+v, %v; want %v and %q", name, id, err, tt.want, tt.fault)
		}
	}
}

func TestSSO_RejectsOtherTypesOfToken(t *testing.T) {
	p := newFakeProvider(t)
	sso := p.newSSO(t)
	_, claims, _ := strings.Cut(p.signToken(t, "k", nil), ".")
	claims, _, _ = strings.Cut(claims, ".")

	for mediaType, want := range map[string]Role{
		"JWT": Operator, "application/at+jwt": Operator, "logout+jwt": 0, "application/Logout+JWT": 0, "secevent+jwt": 0,
	} {
		header := `{"alg":"ES256","kid":"k","typ":"` + mediaType + `"}`
		signed := base64.RawURLEncoding.EncodeToString([]byte(header)) + "." + claims
		digest := sha256.Sum256([]byte(signed))
		r, s, err := ecdsa.Sign(rand.Reader, p.key, digest[:])
		check.NoError(t, err)
		signature := append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...)

		id, err := sso.Identify(t.Context(), signed+"."+base64.RawURLEncoding.EncodeToString(signature))
		if id.Role != want {
			t.Errorf("a token of type %s gives the role %v (%v), want %v", mediaType, id.Role, err, want)
		}
	}
}

// The forged tokens name the provider's key, but another key has signed them.
func TestSSO_RejectsForgedProviderToken(t *testing.T) {
	for _, isGenuine := range []bool{true, false} {
		p := newFakeProvider(t)
		if !isGenuine {
			p.key = check.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
		}

		id, err := p.newSSO(t).Identify(t.Context(), p.signToken(t, "k", nil))
		if (err == nil) != isGenuine || (id.Role == Operator) != isGenuine {
			t.Errorf("genuine: %t: a bearer token gives %+v, %v", isGenuine, id, err)
		}

		response := signInAt(t, p, p.newSSO(t), func() {})
		hasSession := slices.ContainsFunc(response.Cookies(), func(c *http.Cookie) bool { return c.Name == cookiePlain })
		if hasSession != isGenuine {
			t.Errorf("genuine: %t: a login gives %s, with a session: %t", isGenuine, response.Status, hasSession)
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

func TestSSO_RequestsGroupsOnlyIfRuleReadsThem(t *testing.T) {
	c := newFakeProvider(t).newSSO(t)
	for claim, want := range map[string]string{"email": "openid email", "groups": "openid email groups"} {
		c.SetRules([]Rule{{Reader, claim, "x"}})
		check.Equal(t, strings.Join(c.provider.chooseScopes([]string{"email", "groups", "phone"}), " "), want)
	}
}

func TestSSO_NotesOverageOfClaim(t *testing.T) {
	c := newFakeProvider(t).newSSO(t)
	c.SetRules([]Rule{{Reader, "groups", "dev"}})
	check.Equal(t, c.provider.sessionOf("ada", map[string]any{"_claim_names": map[string]any{"groups": "src1"}}).omittedClaim, "groups")
}

func TestRule_ParsesAndMatchesClaims(t *testing.T) {
	claims := map[string]any{
		"groups":                   []any{"dev", "sre"},
		"email":                    "ada@example.org",
		"https://example.org/team": "blue",
		"realm_access":             map[string]any{"roles": []any{"admin"}},
		"admin":                    true,
		"levels":                   []any{3.0, 1234567890123456789.0},
	}

	for rule, want := range map[string]bool{
		"reader=groups=sre":                    true,
		"reader=groups=s":                      false,
		"reader=email=ada@example.org":         true,
		"reader=https://example.org/team=blue": true,
		"reader=realm_access.roles=admin":      true,
		"reader=realm_access=admin":            false,
		"reader=roles=admin":                   false,
		"reader=admin=true":                    true,
		"reader=admin=false":                   false,
		"reader=levels=3":                      true,
		"reader=levels=1234567890123456800":    false,
	} {
		r, err := ParseRule(rule)
		if err != nil || hasClaim(claims, r.Claim, r.Value) != want {
			t.Errorf("%s: want %v (%v)", rule, want, err)
		}
	}

	for _, rule := range []string{"", "reader", "reader=groups", "reader==x", "owner=groups=x", "anybody=groups=x"} {
		if r, err := ParseRule(rule); err == nil {
			t.Errorf("%q is the rule %+v", rule, r)
		}
	}
}

// Some providers send email_verified as a string, and some leave it out for an address that the user can edit.
func TestSSO_UnverifiedEmailGivesNoRole(t *testing.T) {
	p := newFakeProvider(t)
	c := p.newSSO(t)
	for name, verified := range map[string]any{
		`the string "false"`: "false",
		"null":               nil,
		"a number":           1,
		"a list":             []any{true},
	} {
		id, _ := c.Identify(t.Context(), p.signToken(t, "k", map[string]any{
			"sub":            "mallory",
			"groups":         nil,
			"email_verified": verified,
		}))
		if id.Role != 0 {
			t.Errorf("email_verified is %s, and the address gives the role %v", name, id.Role)
		}
	}
}

func TestSSO_VerificationOfEmailAndPhoneClaims(t *testing.T) {
	type claims = map[string]any
	const ada = "ada@example.org"
	for name, tt := range map[string]struct {
		token, info claims
		trust       bool
		want        Role
	}{
		`the string "true"`:         {token: claims{"email": ada, "email_verified": "true"}, want: Operator},
		"the provider does not say": {token: claims{"email": ada}},
		"the operator trusts it":    {token: claims{"email": ada}, trust: true, want: Operator},
		"trusted, but not verified": {token: claims{"email": ada, "email_verified": false}, trust: true},
		"the user info has another one": {
			token: claims{"email": "eve@example.org", "email_verified": true},
			info:  claims{"email": ada},
		},
		"the user info has the same one": {
			token: claims{"email": ada, "email_verified": true},
			info:  claims{"email": ada},
			want:  Operator,
		},
		"only the user info has one": {
			token: claims{},
			info:  claims{"email": ada, "email_verified": true},
			want:  Operator,
		},
		"a telephone number": {token: claims{"phone_number": "+1"}, trust: true},
		"a telephone number that is known": {
			token: claims{"phone_number": "+1", "phone_number_verified": true},
			want:  Reader,
		},
	} {
		p, err := newProvider(Provider{
			Issuer:     "https://x",
			Client:     "c",
			TrustEmail: tt.trust,
			Rules:      []Rule{{Operator, "email", ada}, {Reader, "phone_number", "+1"}},
		})
		if err != nil {
			t.Fatal(err)
		}

		addUserInfo(tt.token, tt.info)
		if got := p.sessionOf("7", tt.token).Role; got != tt.want {
			t.Errorf("%s: the role is %v, want %v", name, got, tt.want)
		}
	}
}

// The provider's administrators know the issuer, the client id and the client secret.
func TestSSO_ClientSecretCannotForgeCookie(t *testing.T) {
	p := newFakeProvider(t)
	node, outsider := p.newSSO(t), p.newSSO(t)
	for _, valid := range []time.Duration{10 * 365 * 24 * personRemember, personRemember} {
		cookie, err := outsider.provider.cookies.encrypt(purposeSession, Identity{Name: "ada@example.org", Role: Operator}, valid)
		if err != nil {
			t.Fatal(err)
		}
		if id, err := node.Identify(t.Context(), cookie); err == nil {
			t.Errorf("a cookie made from the client secret alone, valid for %v, gives %+v", valid, id)
		}
	}
}

func TestSSO_SharesCookiesBetweenNodes(t *testing.T) {
	cfg := Provider{
		Issuer:       "https://x",
		Client:       "c",
		Secret:       strings.Repeat("s", 40),
		CookieSecret: strings.Repeat("k", CookieSecretBytesMin),
		Rules:        []Rule{{Reader, "sub", "7"}},
	}

	one, err1 := NewSSO(&cfg)
	other, err2 := NewSSO(&cfg)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}

	for valid, want := range map[time.Duration]bool{personRemember: true, 2 * personRemember: false} {
		cookie, _ := one.provider.cookies.encrypt(purposeSession, one.provider.sessionOf("7", map[string]any{"sub": "7"}), valid)
		if id, err := other.Identify(t.Context(), cookie); (err == nil && id.Role == Reader) != want {
			t.Errorf("another node's cookie, valid for %v, gives %+v and %v", valid, id, err)
		}
	}

	for _, weak := range []string{cfg.CookieSecret[1:], cfg.Secret} {
		cfg.CookieSecret = weak
		if _, err := NewSSO(&cfg); err == nil {
			t.Errorf("%q is accepted as the secret for cookies", weak)
		}
	}
}

// signInAt lets ada sign in, and returns the node's response to her return from the provider. meanwhile runs while she is
// there.
func signInAt(t *testing.T, p *fakeProvider, c *SSO, meanwhile func()) *http.Response {
	t.Helper()
	h, err := NewLoginHandler(c, nil)
	if err != nil {
		t.Fatal(err)
	}

	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, providerPath, nil))
	to, err := url.Parse(w.Header().Get("Location"))
	if err != nil || len(w.Result().Cookies()) != 1 {
		t.Fatalf("the login begins with %d: %v", w.Code, err)
	}

	p.claims = map[string]any{"nonce": to.Query().Get("nonce")}
	meanwhile()
	r := httptest.NewRequest(http.MethodGet, callbackPath+"?code=c&state="+to.Query().Get("state"), nil)
	r.AddCookie(w.Result().Cookies()[0])
	w = httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result()
}

func TestSSO_SessionEndsWhenRuleIsRemoved(t *testing.T) {
	p := newFakeProvider(t)
	c := p.newSSO(t)
	cookies := signInAt(t, p, c, func() {}).Cookies()
	cookie, token := cookies[len(cookies)-1].Value, p.signToken(t, "k", nil)
	for _, tt := range []struct {
		rules         []Rule
		cookie, token Role
	}{
		{[]Rule{{Operator, "email", "ada@example.org"}}, Operator, Operator},
		{[]Rule{{Reader, "groups", "dev"}}, 0, Reader},
		{nil, 0, 0},
	} {
		c.SetRules(tt.rules)
		ofCookie, _ := c.Identify(t.Context(), cookie)
		ofToken, _ := c.Identify(t.Context(), token)
		if ofCookie.Role != tt.cookie || ofToken.Role != tt.token {
			t.Errorf("with the rules %v, the cookie gives %v and the token %v; want %v and %v",
				tt.rules, ofCookie.Role, ofToken.Role, tt.cookie, tt.token)
		}
	}
}

func TestSSO_ExpiresCachedProviderKeys(t *testing.T) {
	p := newFakeProvider(t)
	c := p.newSSO(t)
	token := p.signToken(t, "k", nil)
	if _, err := c.Identify(t.Context(), token); err != nil {
		t.Fatal(err)
	}

	// The provider withdraws its key: its address now responds with the keys of another one.
	other := newFakeProvider(t)
	c.provider.keys = &http.Client{Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) {
		r = r.Clone(r.Context())
		r.URL.Host = other.Listener.Addr().String()
		return http.DefaultTransport.RoundTrip(r)
	})}

	c.provider.found.at = time.Now().Add(-providerKeep)
	if id, err := c.Identify(t.Context(), token); !errors.Is(err, ErrUnknown) {
		t.Errorf("a token with a withdrawn key gives %+v and %v", id, err)
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// TestSSO_ReportsProviderFailureAsUnavailable: the provider has sent its configuration, and fails later.
func TestSSO_ReportsProviderFailureAsUnavailable(t *testing.T) {
	for name, fail := range map[string]func(*fakeProvider, *provider){
		"it is down": func(p *fakeProvider, _ *provider) { p.down.Store(true) },
		"it hangs": func(_ *fakeProvider, p *provider) {
			p.keys.Timeout = time.Millisecond
			p.keys.Transport = roundTripFunc(func(r *http.Request) (*http.Response, error) {
				<-r.Context().Done()
				return nil, r.Context().Err()
			})
		},
		"strangers have used up the requests for keys": func(_ *fakeProvider, p *provider) {
			p.keys.Transport = &limitedTransport{limit: rate.NewLimiter(0, 0)}
		},
	} {
		p := newFakeProvider(t)
		c := p.newSSO(t)
		if res := signInAt(t, p, c, func() { fail(p, c.provider) }); res.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s: a login ends with %s, want 503", name, res.Status)
		}
		if _, err := c.Identify(t.Context(), p.signToken(t, "k", nil)); !errors.Is(err, ErrProvider) || errors.Is(err, ErrUnknown) {
			t.Errorf("%s: a good token gets %v", name, err)
		}
	}
}

func FuzzMediaType(f *testing.F) {
	f.Add([]byte(`{"typ":"application/JWT"}`))
	f.Add([]byte(`{"typ":1}`))
	f.Fuzz(func(t *testing.T, header []byte) {
		got, err := parseMediaType(base64.RawURLEncoding.EncodeToString(header) + ".claims.signature")
		if err == nil && (!json.Valid(header) || got != strings.ToLower(got)) {
			t.Errorf("the header %q has the type %q", header, got)
		}
	})
}
