package ui_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
)

// TestVerifyPage: the page offers only bundles of this server, and says what to do without its script. test/e2e runs
// the script.
func TestVerifyPage(t *testing.T) {
	check.E2E(t)

	s := newSampleSite(t)
	for _, path := range []string{
		"/ledger/2/proof", "/calls/a1/proof", "/sessions/~../proof", "/sessions/.a.b/proof",
	} {
		text := s.get("/verify?bundle="+url.QueryEscape(path), http.StatusOK)
		for _, want := range []string{
			`href="` + path + `"`, "only as trustworthy as the server", "bizra verify bundle.json",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("the page for %s does not have %q:\n%s", path, want, text)
			}
		}
	}

	for _, path := range []string{"//example.org/ledger/2/proof", "javascript:0", "/logout"} {
		s.get("/verify?bundle="+url.QueryEscape(path), http.StatusNotFound)
	}

	if _, err := verify.NewTrust([]byte(s.get("/verify/federation.json", http.StatusOK)), ""); err != nil {
		t.Errorf("the document that the page offers: %v", err)
	}
}
