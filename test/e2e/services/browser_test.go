//go:build browser

package services

import (
	"encoding/json"
	"encoding/pem"
	"log/slog"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"

	"github.com/bizra/bizra/test/kit/check"
)

// The node is at localhost and the provider at 127.0.0.1, so the browser treats them as different sites.
func TestOIDCLogin_InBrowserBehindTLS(t *testing.T) {
	r := newRegion(t, 1)
	address := freeAddress(t)
	proxy := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}))
	t.Cleanup(proxy.Close)
	site := strings.Replace(proxy.URL, "127.0.0.1", "localhost", 1)

	provider := httptest.NewUnstartedServer(nil)
	issuer := "https://" + provider.Listener.Addr().String()
	storage.RegisterClients(storage.WebClient(clientID, secret, site+"/login/callback"))
	provider.Config.Handler = exampleop.SetupServer(issuer, storage.NewStorage(storage.NewUserStore(issuer)), slog.New(slog.DiscardHandler), false)
	provider.StartTLS()
	t.Cleanup(provider.Close)

	secretFile, authority := filepath.Join(t.TempDir(), "secret"), filepath.Join(t.TempDir(), "authority.pem")
	check.NoError(t, os.WriteFile(secretFile, []byte(secret), 0o600))
	check.NoError(t, os.WriteFile(authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw}), 0o600))
	t.Setenv("SSL_CERT_FILE", authority)

	r.start(0, address, "--oidc-issuer", issuer, "--oidc-client", clientID, "--oidc-secret", secretFile,
		"--oidc-callback", site+"/login/callback", "--oidc-role", "reader=sub=id1")
	r.awaitReady()

	chromium, err := exec.LookPath("chromium")
	if err != nil {
		chromium = check.Must(exec.LookPath("google-chrome"))
	}
	task := check.Must(json.Marshal(map[string]any{
		"task": "provider", "chromium": chromium, "address": site, "hasTestCertificate": true, "hasOutage": true,
		"user": "test-user@127.0.0.1", "password": "verysecure",
	}))
	if out, err := exec.CommandContext(t.Context(), "node", "../../../bin/browser/pages.js", string(task)).CombinedOutput(); err != nil {
		t.Errorf("in the browser: %v\n%s", err, out)
	}
}
