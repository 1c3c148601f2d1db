package auth

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/pci"
)

func TestSealer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sealer{[]byte("k")}
		ada := Identity{Name: "ada", Role: Reader}
		text, err := s.seal(sealSession, ada, time.Minute)
		if err != nil {
			t.Fatal(err)
		}

		var id Identity
		if err := s.open(sealSession, text, &id); err != nil || id != ada {
			t.Errorf("open a sealed session: got %+v, %v, want the identity that was sealed", id, err)
		}

		other := sealer{[]byte("other")}
		if s.open(sealLogin, text, &id) == nil || other.open(sealSession, text, &id) == nil || s.open(sealSession, "x"+text, &id) == nil {
			t.Error("a session is valid for another purpose, with another key or after a change")
		}

		<-time.After(time.Minute)
		if s.open(sealSession, text, &id) == nil {
			t.Error("an expired session is valid")
		}
	})
}

// FuzzSealed checks that only sealed texts can be opened.
func FuzzSealed(f *testing.F) {
	s := sealer{[]byte("k")}
	forLogin, _ := s.seal(sealLogin, struct{}{}, time.Minute)
	f.Add(forLogin)
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		if s.open(sealSession, text, &struct{}{}) == nil {
			t.Errorf("%q is valid", text)
		}
	})
}

func TestLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLimiter(10)
		for i := range 10 {
			if wait := l.Take("a"); wait != 0 {
				t.Fatalf("request %d must wait %v", i+1, wait)
			}
		}

		if wait := l.Take("a"); wait != 100*time.Millisecond || l.Take("b") != 0 {
			t.Errorf("request 11 must wait %v, want 100ms, and another sender not at all", wait)
		}

		for i := range 3 * limitedMax {
			l.Take(fmt.Sprint(i))
			if i%(limitedMax/2) == 0 && l.Take("a") == 0 {
				t.Fatalf("after %d other senders, one that sends too much is forgotten", i)
			}
		}

		if n := len(l.now) + len(l.before); n > 2*limitedMax {
			t.Errorf("%d senders are remembered", n)
		}

		<-time.After(time.Second)
		if wait := l.Take("a"); wait != 0 {
			t.Errorf("after a pause, a request must wait %v", wait)
		}
	})
}

func TestRule_ParsesAndMatchesClaims(t *testing.T) {
	claims := map[string]any{
		"groups":                   []any{"dev", "sre"},
		"email":                    "ada@example.org",
		"https://example.org/team": "blue",
		"realm_access":             map[string]any{"roles": []any{"admin"}},
	}

	for rule, want := range map[string]bool{
		"reader=groups=sre":                    true,
		"reader=groups=s":                      false,
		"reader=email=ada@example.org":         true,
		"reader=https://example.org/team=blue": true,
		"reader=realm_access.roles=admin":      true,
		"reader=realm_access=admin":            false,
		"reader=roles=admin":                   false,
	} {
		r, err := ParseRule(rule)
		if err != nil || has(claims, r.Claim, r.Value) != want {
			t.Errorf("%s: want %v (%v)", rule, want, err)
		}
	}

	for _, rule := range []string{"", "reader", "reader=groups", "reader==x", "owner=groups=x", "anybody=groups=x"} {
		if r, err := ParseRule(rule); err == nil {
			t.Errorf("%q is the rule %+v", rule, r)
		}
	}
}

// TestLoginHandler_StoresTokenInSecureCookie: a browser keeps the token in a cookie that no script and no other site can use.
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
