package services

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"
)

const (
	clientID = "bizra"
	secret   = "shared-secret"
)

// startProvider starts a provider that knows the users test-user@localhost (id1) and test-user2 (id2).
func startProvider(t *testing.T, callbacks ...string) (issuer string) {
	t.Helper()
	s := httptest.NewUnstartedServer(nil)
	_, port, err := net.SplitHostPort(s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}

	issuer = "http://localhost:" + port
	storage.RegisterClients(storage.WebClient(clientID, secret, callbacks...))
	s.Config.Handler = exampleop.SetupServer(issuer, storage.NewStorage(storage.NewUserStore(issuer)), slog.New(slog.DiscardHandler), false)
	s.Start()
	t.Cleanup(s.Close)
	return issuer
}

// browser keeps cookies and follows redirects.
type browser struct {
	t *testing.T
	*http.Client
}

func newBrowser(t *testing.T) *browser {
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	return &browser{t, &http.Client{Jar: jar}}
}

// visit requests a page and returns the page at the end of all redirects.
func (b *browser) visit(method, target string, form url.Values) (at *url.URL, status int, text string) {
	b.t.Helper()
	r, err := http.NewRequest(method, target, strings.NewReader(form.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}

	r.Header.Set("Accept", "text/html")
	if form != nil {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}

	res, err := b.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer res.Body.Close()

	page, err := io.ReadAll(res.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return res.Request.URL, res.StatusCode, string(page)
}

// signIn visits an address that redirects to the provider, and enters a name and a password there.
func (b *browser) signIn(target, user string) (at *url.URL, status int, text string) {
	b.t.Helper()
	form, status, text := b.visit(http.MethodGet, target, nil)
	if form.Path != "/login/username" {
		b.t.Fatalf("%s leads to %s: %d\n%s", target, form, status, text)
	}
	return b.visit(http.MethodPost, form.Scheme+"://"+form.Host+form.Path, url.Values{
		"username": {user},
		"password": {"verysecure"},
		"id":       {form.Query().Get("authRequestID")},
	})
}

func TestOIDCLogin(t *testing.T) {
	address, program := freeAddress(t), httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(program.Close)
	node := "http://" + address
	issuer := startProvider(t, node+"/login/callback", program.URL+"/back")
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := newRegion(t, 1)
	r.start(0, address, "--oidc-issuer", issuer, "--oidc-client", clientID, "--oidc-secret", file, "--oidc-role", "reader=email=test-user@zitadel.ch", "--oidc-role", "agent=sub=id1")
	r.awaitReady()

	ada := newBrowser(t)
	if at, _, text := ada.visit(http.MethodGet, node+"/network", nil); at.Path != "/login" || !strings.Contains(text, issuer) {
		t.Fatalf("without a login, the browser ends at %s\n%s", at, text)
	}
	if at, status, text := ada.signIn(node+"/login/provider?next=/network", "test-user@localhost"); at.String() != node+"/network" || status != http.StatusOK || !strings.Contains(text, "Region <b>eu</b>") {
		t.Fatalf("after the login, the browser ends at %s: %d\n%s", at, status, text)
	}
	// The provider returns a person's mail address only in a separate request. This address makes the person a reader.
	if _, status, text := ada.visit(http.MethodGet, node+"/v1/calls/agents", nil); status != http.StatusOK {
		t.Errorf("a reader does not see calls: %d %s", status, text)
	}
	if at, _, _ := ada.visit(http.MethodPost, node+"/logout", url.Values{}); at.Path != "/login" {
		t.Errorf("after signing out, the browser ends at %s", at)
	}
	if at, _, _ := ada.visit(http.MethodGet, node+"/network", nil); at.Path != "/login" {
		t.Errorf("after signing out, the browser sees %s", at)
	}
	// A second tab starts its sign-in before the first has finished.
	first, _, _ := ada.visit(http.MethodGet, node+"/login/provider?next=/agents", nil)
	ada.visit(http.MethodGet, node+"/login/provider?next=/network", nil)
	if at, status, text := ada.signIn(first.String(), "test-user@localhost"); at.String() != node+"/agents" {
		t.Errorf("the first tab ends at %s: %d\n%s", at, status, text)
	}
	if at, status, text := newBrowser(t).signIn(node+"/login/provider?next=/models", "test-user2"); status != http.StatusForbidden || !strings.Contains(text, "test-user2@zitadel.ch has no role in this region") || !strings.Contains(text, `value="/models"`) {
		t.Errorf("without a role, a person ends at %s: %d\n%s", at, status, text)
	}
	// The provider's answer for another browser signs nobody in.
	if _, status, text := newBrowser(t).visit(http.MethodGet, node+"/login/callback?code=x&state=y", nil); status != http.StatusForbidden || !strings.Contains(text, "was started in another browser") {
		t.Errorf("a foreign answer: %d\n%s", status, text)
	}

	// A program sends its token from the provider. The token has no mail address, so it gives only an agent's rights.
	token := tokenOf(t, issuer, program.URL+"/back")
	for path, want := range map[string]int{"/v1/status": http.StatusOK, "/v1/calls": http.StatusForbidden} {
		for _, sent := range []string{token, token[:len(token)-4] + "AAAA"} {
			if sent != token {
				want = http.StatusUnauthorized
			}

			r, err := http.NewRequest(http.MethodGet, node+path, nil)
			if err != nil {
				t.Fatal(err)
			}

			r.Header.Set("Authorization", "Bearer "+sent)
			res, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}

			text, _ := io.ReadAll(res.Body)
			_ = res.Body.Close()
			if res.StatusCode != want {
				t.Errorf("GET %s with a token: %s, want %d\n%s", path, res.Status, want, text)
			}
		}
	}
}

// tokenOf gets an ID token as a separate program would.
func tokenOf(t *testing.T, issuer, callback string) string {
	t.Helper()
	var endpoints struct {
		Authorize string `json:"authorization_endpoint"`
		Token     string `json:"token_endpoint"`
	}
	if _, _, text := newBrowser(t).visit(http.MethodGet, issuer+"/.well-known/openid-configuration", nil); json.Unmarshal([]byte(text), &endpoints) != nil {
		t.Fatalf("the issuer's configuration is not JSON: %s", text)
	}

	query := url.Values{
		"client_id":     {clientID},
		"response_type": {"code"},
		"scope":         {"openid"},
		"redirect_uri":  {callback},
		"state":         {"s"},
	}

	at, _, text := newBrowser(t).signIn(endpoints.Authorize+"?"+query.Encode(), "test-user@localhost")
	if at.Query().Get("code") == "" {
		t.Fatalf("no code at %s\n%s", at, text)
	}

	r, err := http.NewRequest(http.MethodPost, endpoints.Token, strings.NewReader(url.Values{"grant_type": {"authorization_code"}, "code": {at.Query().Get("code")}, "redirect_uri": {callback}}.Encode()))
	if err != nil {
		t.Fatal(err)
	}

	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.SetBasicAuth(clientID, secret)
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()

	var answer struct {
		Token string `json:"id_token"`
	}
	if err := json.NewDecoder(res.Body).Decode(&answer); err != nil || answer.Token == "" {
		t.Fatal(fmt.Errorf("no token: %s, %w", res.Status, err))
	}
	return answer.Token
}
