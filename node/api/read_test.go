package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

func serve(s *server, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(w, r)
	s.check(r, w)
	return w
}

func TestReads(t *testing.T) {
	f := &fake{}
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
		w := call(s, "GET", c.target, "")
		if w.Code != c.status {
			t.Errorf("%s: %d %s, want %d", c.target, w.Code, w.Body, c.status)
			continue
		}
		if c.status != 200 {
			recorded(t, w, c.status)
		}
		if h := call(s, "HEAD", c.target, ""); h.Code != c.status || (h.Body.Len() > 0 && c.target != "/metrics") {
			t.Errorf("HEAD %s: %d with %d bytes", c.target, h.Code, h.Body.Len())
		}
		if c.target != "/metrics" && w.Header().Get(wire.HeaderRequestID) == "" {
			t.Errorf("%s: no request id", c.target)
		}
	}

	f.allClosed(t)
	if p := recorded(t, call(s, "GET", "/v2/proofs", ""), 404); !strings.Contains(p.Detail, "version 1") {
		t.Errorf("GET /v2: %s; want it to name version 1", p.Detail)
	}
}

func TestConsistency(t *testing.T) {
	var asked []api.Consistency
	f := &fake{}
	f.refuse = func(c api.Consistency) error {
		asked = append(asked, c)
		if c == api.Linearizable {
			return &api.UnavailableError{Reason: "No leader"}
		}
		return nil
	}

	s, _ := newServer(t, f, api.Config{})
	recorded(t, call(s, "GET", "/v1/policy", ""), 503)
	w := call(s, "GET", "/v1/policy?consistency=stale", "")
	if w.Code != 200 || w.Header().Get(wire.HeaderApplied) != "42" {
		t.Errorf("stale: %d, applied %q", w.Code, w.Header().Get(wire.HeaderApplied))
	}
	if len(asked) != 2 || asked[0] != api.Linearizable || asked[1] != api.Stale {
		t.Errorf("asked for %v", asked)
	}
}

// crowded returns a backend with 25 sessions, holders, licenses and epochs, and 25 steps in session s01.
func crowded(t *testing.T) *fake {
	r := testregion.New(t, fed, "a")
	operator := fed.Operator("a", r.Now)
	for range 25 {
		r.Now += market.EpochMillis
		operator.NowMillis = r.Now
		r.Accept(grant(operator, fed.Agent("agent0", r.Now)))
	}

	for i := range 25 {
		a, id := fed.Agent(fmt.Sprint("agent", i), r.Now), fmt.Sprintf("s%02d", i)
		r.Submit(operator.Register("a", a), grant(operator, a), issue(a))
		last := r.Accept(a.Sign("session.open", opening(id), ""))
		for step := 1; i == 1 && step < 25; step++ {
			last = r.Accept(a.Sign("session.branch", map[string]any{"session": id, "name": "b"}, last.Head))
		}
	}

	return &fake{region: r}
}

func TestPages(t *testing.T) {
	s, _ := newServer(t, crowded(t), api.Config{})
	for _, limit := range []int{1, 7, 24, 25, 26} {
		var seen []string
		for next := ""; ; {
			var page wire.Sessions
			w := call(s, "GET", fmt.Sprintf("/v1/sessions?limit=%d&after=%s", limit, next), "")
			if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || len(page.Sessions) > limit {
				t.Fatalf("limit %d: %v %s", limit, err, w.Body)
			}

			for _, x := range page.Sessions {
				seen = append(seen, x.ID)
			}

			if next = page.Next; next == "" {
				break
			}
		}

		if len(seen) != 25 {
			t.Errorf("limit %d: %d sessions: %v", limit, len(seen), seen)
		}

		nodes := 0
		for from := int64(0); ; {
			var page wire.History
			w := call(s, "GET", fmt.Sprintf("/v1/sessions/s01/history?limit=%d&from=%d", limit, from), "")
			if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil {
				t.Fatal(err)
			}
			nodes += len(page.Nodes)
			if page.Next == nil {
				break
			}
			from = *page.Next
		}

		if nodes != 25 {
			t.Errorf("limit %d: %d nodes", limit, nodes)
		}
	}
}

func TestMarketPages(t *testing.T) {
	s, _ := newServer(t, &fake{region: testregion.New(t, fsmtest.New(1, 1), "a")}, api.Config{})
	if p := recorded(t, call(s, "GET", "/v1/market", ""), 404); !strings.Contains(p.Detail, "has no market") {
		t.Errorf("no market: %s", p.Detail)
	}

	s, _ = newServer(t, crowded(t), api.Config{})
	get := func(target string, into any) {
		t.Helper()
		if w := call(s, "GET", target, ""); json.Unmarshal(w.Body.Bytes(), into) != nil {
			t.Fatalf("GET %s: %d %s, want JSON", target, w.Code, w.Body)
		}
	}

	for _, limit := range []int{1, 7, 24, 25, 26} {
		owners := map[string]bool{}
		licenses := map[int64]bool{}
		epochs := map[int64]bool{}
		for next := ""; ; {
			var page wire.Holders
			get(fmt.Sprintf("/v1/market/holders?limit=%d&after=%s", limit, next), &page)
			for _, h := range page.Holders {
				owners[h.Owner] = true
			}
			if next = page.Next; next == "" {
				break
			}
		}

		for from := int64(0); ; {
			var page wire.Licenses
			get(fmt.Sprintf("/v1/market/licenses?limit=%d&from=%d", limit, from), &page)
			for _, l := range page.Licenses {
				licenses[l.Number] = true
			}
			if page.Next == nil {
				break
			}
			from = *page.Next
		}

		for before := int64(26); ; {
			var page wire.Epochs
			get(fmt.Sprintf("/v1/market/epochs?limit=%d&before=%d", limit, before), &page)
			for _, e := range page.Epochs {
				epochs[e.Number] = true
			}
			if page.Next == nil {
				break
			}
			before = *page.Next
		}

		if len(owners) != 25 || len(licenses) != 25 || len(epochs) != 25 {
			t.Errorf("limit %d: %d owners, %d licenses, %d epochs", limit, len(owners), len(licenses), len(epochs))
		}
	}
}

func TestMethods(t *testing.T) {
	s, _ := newServer(t, &fake{}, api.Config{})
	for _, c := range []struct{ method, target, allow string }{
		{"GET", "/v1/proofs", "POST"},
		{"PUT", "/v1/proofs", "POST"},
		{"POST", "/v1/status", "GET, HEAD"},
		{"DELETE", "/v1/sessions/x", "GET, HEAD"},
		{"POST", "/metrics", "GET, HEAD"},
		{"OPTIONS", "/v1/policy", "GET, HEAD"},
		{"GET", "/v1/federation/adoptions", "POST"},
		{"POST", "/v1/federation", "GET, HEAD"},
		{"POST", "/healthz", "GET, HEAD"},
	} {
		w := call(s, c.method, c.target, "")
		recorded(t, w, 405)
		if got := w.Header().Get("Allow"); got != c.allow {
			t.Errorf("%s %s: Allow %q, want %q", c.method, c.target, got, c.allow)
		}
	}
}

func TestRequestID(t *testing.T) {
	s, _ := newServer(t, &fake{}, api.Config{})
	for given, kept := range map[string]bool{
		"job-7.A_b":             true,
		"":                      false,
		"a b":                   false,
		"ü":                     false,
		strings.Repeat("a", 64): true,
		strings.Repeat("a", 65): false,
	} {
		w := call(s, "GET", "/v1/nothing", "", wire.HeaderRequestID, given)
		id := w.Header().Get(wire.HeaderRequestID)
		if (id == given) != kept || id == "" {
			t.Errorf("%q became %q", given, id)
		}
		if p := recorded(t, w, 404); p.Instance != "urn:bizra:request:"+id {
			t.Errorf("instance %q for %q", p.Instance, id)
		}
	}
}

func TestReadiness(t *testing.T) {
	f := &fake{ready: fmt.Errorf("the ledger is being caught up")}
	s, _ := newServer(t, f, api.Config{RequestsMax: 1})
	if p := recorded(t, call(s, "GET", "/readyz", ""), 503); !strings.Contains(p.Detail, "caught up") {
		t.Errorf("GET /readyz: got %s, want it to say that the node has not caught up", p.Detail)
	}
	if w := call(s, "GET", "/healthz", ""); w.Code != 200 {
		t.Errorf("healthz %d", w.Code)
	}

	f.ready = nil
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	recorded(t, call(s, "GET", "/readyz", ""), 503)
}

// Once, a session in a list had no failed steps, but the same session by itself had some.
func TestSessionsInAListAreWhatTheirPagesSay(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	a, at := r.Session("alice", "s1")
	for _, to := range []string{"computing", "failed", "recovered"} {
		at = r.Accept(a.Sign("session.transition", fsmtest.Transition("s1", to), at.Head))
	}

	r.Session("bob", "s2")
	s, _ := newServer(t, &fake{region: r}, api.Config{})
	list := getJSON[wire.Sessions](t, s, "/v1/sessions").Sessions
	if len(list) != 2 || list[0].Failed != 1 || list[0].NTU == nil || list[0].Budget.Calls != 1 {
		t.Fatalf("sessions %+v, want two, and the first with a failed step, NTU and a budget", list)
	}

	for i := range list {
		if page := getJSON[wire.Session](t, s, "/v1/sessions/"+list[i].ID); !reflect.DeepEqual(page, list[i]) {
			t.Errorf("the list says %+v\nand its own page %+v", list[i], page)
		}
	}
}
