package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestReads(t *testing.T) {
	f := &fakeBackend{}
	s, _ := newServer(t, f, api.Config{})
	cases := []struct {
		target string
		status int
	}{
		{"/v1/proofs/" + knownDigest, 200},
		{"/v1/proofs/" + knownUUID, 200},
		{"/v1/proofs/" + knownDigest + "?consistency=stale", 200},
		{"/v1/proofs/" + knownDigest + "?consistency=linearizable", 200},
		{"/v1/proofs/" + knownDigest + "?consistency=", 400},
		{"/v1/proofs/" + knownDigest + "?consistency=eventual", 400},
		{"/v1/proofs/" + knownDigest + "?consistency=stale&consistency=stale", 400},
		{"/v1/proofs/" + knownDigest + "?consistancy=stale", 400},
		{"/v1/proofs/" + knownDigest + "?a;b", 400},
		{"/v1/proofs/" + strings.Repeat("cd", 32), 404},
		{"/v1/proofs/" + strings.Repeat("AB", 32), 400},
		{"/v1/proofs/" + strings.Repeat("zz", 32), 400},
		{"/v1/proofs/" + strings.Repeat("a", 300), 400},
		{"/v1/proofs/urn:uuid:" + knownUUID, 400},
		{"/v1/proofs/x", 400},
		{"/v1/proofs/" + knownDigest + "/inclusion", 200},
		{"/v1/proofs/" + knownUUID + "/inclusion", 200},
		{"/v1/proofs/" + strings.Repeat("cd", 32) + "/inclusion", 404},
		{"/v1/proofs/" + knownDigest + "/bundle", 409},
		{"/v1/proofs/" + strings.Repeat("cd", 32) + "/bundle", 404},
		{"/v1/proofs/x/bundle", 400},
		{"/v1/proofs/" + knownDigest + "/attachments", 401},
		{"/v1/attachments?from=7", 401},
		{"/v1/attachments?from=-1", 400},
		{"/v1/attachments/count?sha256=" + strings.Repeat(knownDigest+",", wire.CountedDigestsMax-1) + knownDigest, 401},
		{"/v1/attachments/count?sha256=" + strings.Repeat(knownDigest+",", wire.CountedDigestsMax) + knownDigest, 400},
		{"/v1/attachments/entries?conversation=chat", 401},
		{"/v1/erasures?from=-1", 400},
		{"/v1/sessions", 200},
		{"/v1/sessions?limit=1&after=s", 200},
		{"/v1/sessions?limit=0", 400},
		{fmt.Sprint("/v1/sessions?limit=", wire.PageItemsMax), 200},
		{fmt.Sprint("/v1/sessions?limit=", wire.PageItemsMax+1), 400},
		{"/v1/sessions?limit=ten", 400},
		{"/v1/sessions?from=1", 400},
		{"/v1/sessions?after=" + strings.Repeat("a", 256), 200},
		{"/v1/sessions?after=" + strings.Repeat("a", 257), 400},
		{"/v1/sessions/s.1", 200},
		{"/v1/sessions/%2E%2E", 200},
		{"/v1/sessions/s%2F1", 404},
		{"/v1/sessions/nobody", 404},
		{"/v1/sessions/" + strings.Repeat("a", 257), 400},
		{"/v1/sessions/s.1/history?from=0&limit=5", 200},
		{"/v1/sessions/s.1/history?from=-1", 400},
		{"/v1/sessions/nobody/history", 404},
		{"/v1/agents", 200},
		{"/v1/agents/alice", 200},
		{"/v1/agents/nobody", 404},
		{"/v1/agents/alice/approvals", 200},
		{"/v1/agents/nobody/approvals", 200},
		{"/v1/agents/" + strings.Repeat("a", 257), 400},
		{"/v1/reachability", 200},
		{"/v1/market", 200},
		{"/v1/market?consistency=stale", 200},
		{"/v1/market?resource=gpu", 400},
		{"/v1/market/holders?after=s&limit=2", 200},
		{"/v1/market/holders?from=1", 400},
		{"/v1/market/holders/owner-of-alice", 200},
		{"/v1/market/holders/nobody", 404},
		{"/v1/market/licenses?from=0&limit=5", 200},
		{"/v1/market/licenses?from=-1", 400},
		{"/v1/market/licenses/0", 200},
		{"/v1/market/licenses/7", 404},
		{"/v1/market/licenses/00", 400},
		{"/v1/market/licenses/-1", 400},
		{"/v1/market/licenses/x", 400},
		{"/v1/market/epochs", 200},
		{"/v1/market/epochs?before=3&limit=1", 200},
		{"/v1/market/epochs?before=x", 400},
		{"/v1/market/prices", 404},
		{"/v1/policy", 200},
		{"/v1/policy?consistency=stale", 200},
		{"/v1/federation", 200},
		{"/v1/federation?consistency=stale", 200},
		{"/v1/federation?version=2", 400},
		{"/v1/documents/" + knownDigest, 200},
		{"/v1/documents/" + strings.Repeat("cd", 32), 404},
		{"/v1/documents/" + strings.Repeat("AB", 32), 400},
		{"/v1/documents/x", 400},
		{"/v1/documents/" + knownDigest + "?version=1", 400},
		{"/v1/status", 200},
		{"/v1/status?consistency=stale", 400},
		{"/v1/peers", 200},
		{"/healthz", 200},
		{"/readyz", 200},
		{"/metrics", 200},
		{"/openapi.json", 200},
		{"/openapi.json?version=3", 400},
		{"/docs", 200},
		{"/nothing", 404},
		{"/v1", 404},
		{"/v1/", 404},
		{"/v1/proof", 404},
		{"/v2/proofs", 404},
		{"/v2", 404},
		{"/v10/status", 404},
		{"/debug/pprof/", 404},
	}

	for _, c := range cases {
		w := doRequest(s, "GET", c.target, "")
		if w.Code != c.status {
			t.Errorf("%s: %d %s, want %d", c.target, w.Code, w.Body, c.status)
			continue
		}
		if c.status != 200 {
			expectRecordedProblem(t, w, c.status)
		}
		if h := doRequest(s, "HEAD", c.target, ""); h.Code != c.status || (h.Body.Len() > 0 && c.target != "/metrics") {
			t.Errorf("HEAD %s: %d with %d bytes", c.target, h.Code, h.Body.Len())
		}
		if c.target != "/metrics" && w.Header().Get(wire.HeaderRequestID) == "" {
			t.Errorf("%s: no request id", c.target)
		}
	}

	f.expectViewsClosed(t)
	if p := expectRecordedProblem(t, doRequest(s, "GET", "/v2/proofs", ""), 404); !strings.Contains(p.Detail, "version 1") {
		t.Errorf("GET /v2: %s; want it to name version 1", p.Detail)
	}
}

func TestReads_Consistency(t *testing.T) {
	var asked []api.Consistency
	f := &fakeBackend{}
	f.viewError = func(c api.Consistency) error {
		asked = append(asked, c)
		if c == api.Linearizable {
			return &api.UnavailableError{Reason: "No leader"}
		}
		return nil
	}

	s, _ := newServer(t, f, api.Config{})
	expectRecordedProblem(t, doRequest(s, "GET", "/v1/policy", ""), 503)
	w := doRequest(s, "GET", "/v1/policy?consistency=stale", "")
	if w.Code != 200 || w.Header().Get(wire.HeaderApplied) != "42" {
		t.Errorf("stale: %d, applied %q", w.Code, w.Header().Get(wire.HeaderApplied))
	}
	if len(asked) != 2 || asked[0] != api.Linearizable || asked[1] != api.Stale {
		t.Errorf("asked for %v", asked)
	}
}

func TestReads_CertificatesAndDocuments(t *testing.T) {
	f := &fakeBackend{certifiedSize: 42, size: 50}
	s, _ := newServer(t, f, api.Config{})
	var sizes []int64
	pages := 0
	for after := int64(0); ; pages++ {
		w := doRequest(s, "GET", fmt.Sprintf("/v1/certificates?after=%d&limit=3", after), "")
		var page wire.Certificates
		if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || w.Code != 200 || len(page.Certificates) > 3 {
			t.Fatalf("list certificates: got %d %s: %v, want 200 and at most 3", w.Code, w.Body, err)
		}

		for _, c := range page.Certificates {
			sizes = append(sizes, c.Size)
		}

		if page.Next == nil {
			break
		}
		after = *page.Next
	}

	if fmt.Sprint(sizes) != "[10 20 30 40 42]" || pages != 1 {
		t.Errorf("sizes %v in %d pages", sizes, pages+1)
	}

	for _, q := range []string{
		"after=-1", "after=x", "limit=0", fmt.Sprint("limit=", wire.CertificatesMax+1), "from=1",
	} {
		expectRecordedProblem(t, doRequest(s, "GET", "/v1/certificates?"+q, ""), 400)
	}

	w := doRequest(s, "GET", "/v1/documents/"+knownDigest, "")
	if w.Code != 200 || w.Body.String() != `{"version":3}` || w.Header().Get("Content-Type") != wire.MediaJSON || w.Header().Get("Cache-Control") != "public, max-age=31536000, immutable" {
		t.Errorf("get a document: got %d %s %v, want 200 and version 3 as immutable JSON", w.Code, w.Body, w.Header())
	}
}

func TestReads_Patterns(t *testing.T) {
	f := &fakeBackend{}
	for i := range 5 {
		f.patterns = append(f.patterns, outcome.Pattern{
			Digest: fmt.Sprintf("%064x", i),
			Region: []string{"a", "b"}[i%2],
			Impact: float64(9 - i),
		})
	}

	s, _ := newServer(t, f, api.Config{})
	var seen []string
	for from := int64(0); ; {
		w := doRequest(s, "GET", fmt.Sprintf("/v1/patterns?region=a&limit=2&from=%d", from), "")
		var page wire.Patterns
		if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || w.Code != 200 || len(page.Patterns) > 2 {
			t.Fatalf("list patterns: got %d %s: %v, want 200 and at most 2", w.Code, w.Body, err)
		}

		for _, p := range page.Patterns {
			seen = append(seen, p.Digest[63:])
		}

		if page.Next == nil {
			break
		}
		from = *page.Next
	}

	if fmt.Sprint(seen) != "[0 2 4]" {
		t.Errorf("patterns %v", seen)
	}
	if w := doRequest(s, "GET", "/v1/patterns?region=c", ""); w.Code != 200 || strings.TrimSpace(w.Body.String()) != `{"patterns":[]}` {
		t.Errorf("none: %d %s", w.Code, w.Body)
	}

	for target, status := range map[string]int{
		"?from=-1":                           400,
		"?limit=501":                         400,
		"?impact=1":                          400,
		"?consistency=stale":                 400,
		"?agent=" + strings.Repeat("a", 257): 400,
		"?name=" + strings.Repeat("a", 256):  200,
		"/" + strings.Repeat("0", 63) + "3":  200,
		"/" + knownDigest:                    404,
		"/x":                                 400,
	} {
		if w := doRequest(s, "GET", "/v1/patterns"+target, ""); w.Code != status {
			t.Errorf("%s: %d %s, want %d", target, w.Code, w.Body, status)
		}
	}
}

// TestWithView_ClosesOnPanic: the node cannot replace or close its state while a view is open.
func TestWithView_ClosesOnPanic(t *testing.T) {
	f := &fakeBackend{panics: true}
	s, _ := newServer(t, f, api.Config{})
	expectRecordedProblem(t, doRequest(s, "GET", "/v1/documents/"+knownDigest, ""), http.StatusInternalServerError)
	f.expectViewsClosed(t)
}

func TestConstitution_GoesOnlyToAgents(t *testing.T) {
	r := testregion.New(t, fed, "a")
	agent := r.Enroll("alice", "acme")
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, &fakeBackend{region: r, closedRegistration: true}, cfg)

	for token, want := range map[string]bool{
		"": false, revokedToken: false, keyToken(fsmtest.Key("stranger")): false,
		secrets[auth.Agent]: true, keyToken(agent.Key): true,
	} {
		w := visitor{token: token}.send(s, http.MethodGet, "/v1/policy", "")
		hasHash := strings.Contains(w.Body.String(), fed.Document.Constitution.PolicyHash())
		if !hasHash || strings.Contains(w.Body.String(), `"constitution"`) != want {
			t.Errorf("the token %.20q gets %d %.200s; want the hash, and the constitution: %t", token, w.Code, w.Body, want)
		}
	}
}
