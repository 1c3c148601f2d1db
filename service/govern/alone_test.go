package govern

import (
	"encoding/hex"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/test/kit/check"
)

// TestPinnedRulesApply: a node with weaker rules cannot loosen those of the pinned document, or pass its own document
// off as that one.
func TestPinnedRulesApply(t *testing.T) {
	check.E2E(t)

	const harm = `{"command":"rm -rf ~/Documents"}`
	var document []byte
	var pin string
	region(t, func(d *federation.Document) {
		digest := d.Digest()
		document, pin = slices.Clone(d.Canonical()), hex.EncodeToString(digest[:])
	})
	weak, err := url.Parse(region(t, func(d *federation.Document) {
		rules := &d.Constitution
		rules.Rules = slices.DeleteFunc(slices.Clone(rules.Rules), func(r effect.Rule) bool {
			return r.Decision == effect.Deny
		})
	}).URL)
	if err != nil {
		t.Fatal(err)
	}

	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/documents/") {
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write(document)
			return
		}
		httputil.NewSingleHostReverseProxy(weak).ServeHTTP(w, r)
	}))
	defer node.Close()

	open := func(pin string) (*Governor, error) {
		key, _ := pci.GenerateKey()
		agent := settings.Alone{AgentID: "bot", Key: key, URL: node.URL, Client: node.Client(), Pin: pin}
		g, err := OpenAlone(t.Context(), filepath.Join(t.TempDir(), "volume"), agent)
		if err != nil {
			t.Fatal(err)
		}
		err = g.CheckPin(t.Context())
		return g, err
	}
	if _, err := open(strings.Repeat("0", 64)); err == nil || !strings.Contains(err.Error(), "the node sent the document "+pin) {
		t.Errorf("with another pin: %v, want that the document is refused", err)
	}

	g, err := open(pin)
	if err != nil {
		t.Fatal(err)
	}

	input, _ := ParseInput([]byte(harm))
	call := &Call{Agent: "bot", Session: "s", Tool: "Bash", Input: input}
	p, _ := g.Policy()
	if own := NewJudge(&settings.Policy{Rules: p.Rules, Labels: p.Labels}).JudgeCall(call, Machine{}); own.Verdict == effect.Deny {
		t.Fatalf("the node's own rules deny %s, so the test shows nothing", harm)
	}
	if d := g.Before(t.Context(), call); d.Verdict != effect.Deny || d.Approval != "" || strings.Contains(d.Reason, "signature") {
		t.Errorf("%s: %+v, want the denial of the pinned rules", harm, d)
	}
}

func TestTokenGoesOnlyToItsNode(t *testing.T) {
	got := make(chan string, 1)
	node := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got <- r.Header.Get("Authorization")
	}))
	defer node.Close()

	t.Setenv("BIZRA_TOKEN", "secret")
	for named, want := range map[string]string{node.URL: "Bearer secret", "https://node.example.org": "", "": ""} {
		t.Setenv("BIZRA_NODE", named)
		c := newHome(t, node.URL).Connect(client.Config{RetriesMax: -1})
		_, _ = c.Policy(t.Context()) // only the request matters
		c.Close()
		if header := <-got; header != want {
			t.Errorf("with BIZRA_NODE=%s, the home's node got %q, want %q", named, header, want)
		}
	}
}
