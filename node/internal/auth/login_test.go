package auth

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// TestLoginHandler_StoresTokenInSecureCookie: a browser keeps the token in a cookie that no script and no other site
// can use.
func TestLoginHandler_StoresTokenInSecureCookie(t *testing.T) {
	const secret = "bizra_secret"
	c := new(SSO)
	h, err := NewLoginHandler(c, func(token string) (Identity, error) {
		if token != secret {
			return Identity{}, ErrUnknown
		}
		return Identity{Name: "ada", Role: Reader}, nil
	})
	if err != nil {
		t.Fatal(err)
	}

	send := func(method, target string, form url.Values, headers ...string) *http.Response {
		r := httptest.NewRequest(method, target, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		for i := 0; i < len(headers); i += 2 {
			r.Header.Set(headers[i], headers[i+1])
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Result()
	}

	for next, want := range map[string]string{
		"/calls?since=7d":      "/calls?since=7d",
		"//evil.example":       "/",
		`/\evil.example`:       "/",
		"https://evil.example": "/",
		"":                     "/",
	} {
		res := send(http.MethodPost, "https://bizra.example/login", url.Values{"token": {secret + " "}, "next": {next}})
		if res.StatusCode != http.StatusSeeOther || res.Header.Get("Location") != want || len(res.Cookies()) != 1 {
			t.Fatalf("next %q: %s to %q with %v", next, res.Status, res.Header.Get("Location"), res.Cookies())
		}

		k := res.Cookies()[0]
		if !k.HttpOnly || !k.Secure || k.SameSite != http.SameSiteLaxMode || k.MaxAge <= 0 || k.Path != "/" || !strings.HasPrefix(k.Name, "__Host-") {
			t.Errorf("the cookie is %v", k)
		}

		// Servers on other ports of the host receive the cookie too.
		if decoded, _ := pci.DecodeBase64(k.Value); strings.Contains(k.Value+string(decoded), secret) {
			t.Errorf("the cookie %q reveals the token", k.Value)
		}

		get := httptest.NewRequest(http.MethodGet, "https://bizra.example/", nil)
		get.AddCookie(k)
		if got := c.SessionOf(get); got != secret {
			t.Errorf("the cookie has %q, want the token", got)
		}

		get.Method = http.MethodPost
		if c.SessionOf(get) != "" {
			t.Error("a cookie lets a browser change something")
		}
	}

	// A stream that carries the first cookie must not outlive the sign-out with the second.
	first := send(http.MethodPost, "https://bizra.example/login", url.Values{"token": {secret}}).Cookies()[0]
	send(http.MethodPost, "https://bizra.example/login", url.Values{"token": {secret}}, "Cookie", first.Name+"="+first.Value)
	stream := httptest.NewRequest(http.MethodGet, "https://bizra.example/", nil)
	if stream.AddCookie(first); !c.HasSignedOut(stream) {
		t.Error("a second sign-in leaves the first cookie valid")
	}

	if res := send(http.MethodPost, "https://bizra.example/login", url.Values{"token": {"wrong"}}); res.StatusCode != http.StatusForbidden || len(res.Cookies()) != 0 {
		t.Errorf("a wrong token: %s with %v", res.Status, res.Cookies())
	}
	if res := send(http.MethodPost, "https://bizra.example/login", url.Values{"token": {secret}}, "Sec-Fetch-Site", "cross-site"); res.StatusCode != http.StatusForbidden {
		t.Errorf("another site signs a browser in: %s", res.Status)
	}
	if res := send(http.MethodPost, "https://bizra.example/logout", nil); res.StatusCode != http.StatusSeeOther || res.Cookies()[0].MaxAge >= 0 || res.Cookies()[0].Value != "" {
		t.Errorf("after signing out, the cookie is %v", res.Cookies())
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

func TestLoginHandler_AdvisesTokenWhileProviderIsDown(t *testing.T) {
	p := newFakeProvider(t)
	p.down.Store(true)
	h := check.Must(NewLoginHandler(p.newSSO(t), nil))

	for _, path := range []string{providerPath, callbackPath} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "or use a token") {
			t.Errorf("%s: %d %s, want 503 and advice", path, w.Code, w.Body)
		}
	}
}
