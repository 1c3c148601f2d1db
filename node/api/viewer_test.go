package api_test

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// allRequestTargets returns addresses for every route and page: with each id, and with each slash and the first letter
// encoded.
func allRequestTargets(ids ...string) []string {
	all := map[string]bool{"/v1/events?from=0": true, "/static/app.css": true}
	wildcard := regexp.MustCompile(`\{[a-z.]+\}`)
	for pattern := range api.RouteRoles() {
		pattern = strings.TrimSuffix(pattern, "{$}")
		values := ids
		if strings.HasPrefix(pattern, "/tile/") {
			values = []string{
				"000.p/6", "0/000.p/6", "entries/000.p/6", "data/000.p/6", "-1/000.p/6", "../entries/000.p/6",
			}
		}

		for _, value := range values {
			all[wildcard.ReplaceAllString(pattern, value)] = true
			if strings.HasSuffix(pattern, "/") {
				all[pattern+value], all[pattern+value+"/proof"], all[pattern+"../calls/"+value] = true, true, true
			}
		}
	}

	// The first tier encodes each route with one id only.
	plainIDs := ids[check.ByTier(1, len(ids)):]
	for _, target := range slices.Collect(maps.Keys(all)) {
		segments := strings.Split(target, "/")
		if slices.ContainsFunc(plainIDs, func(id string) bool { return slices.Contains(segments, id) }) {
			continue
		}

		for i := 1; i < len(target); i++ {
			if target[i] == '/' || target[i-1] == '/' {
				all[fmt.Sprintf("%s%%%02X%s", target[:i], target[i], target[i+1:])] = true
			}
		}
	}

	return slices.Sorted(maps.Keys(all))
}

const marker = "zq7marker7qz"

// hasMarker looks for the marker in a response: as it is, in hexadecimal, and in base64 at each of the three offsets.
func hasMarker(w *httptest.ResponseRecorder) bool {
	text := fmt.Sprint(w.Header()) + w.Body.String()
	forms := []string{marker, hex.EncodeToString([]byte(marker))}
	for skip := range 3 {
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(marker[skip:skip+9])), base64.URLEncoding.EncodeToString([]byte(marker[skip:skip+9])))
	}
	return slices.ContainsFunc(forms, func(form string) bool { return strings.Contains(text, form) })
}

// newMarkedRegion returns a region in which alice and the revoked agent rita have written the marker into all free-text
// fields of accepted and refused steps. Bob has signed nothing. ids name their sessions, proofs and entries.
func newMarkedRegion(t *testing.T) (r *testregion.Region, ids []string) {
	t.Helper()
	r = testregion.New(t, fed, "a")
	operator := fed.Operator("a", r.Now)
	r.Accept(operator.Register("a", fed.Agent("bob", r.Now)))
	for _, name := range []string{"alice", "rita"} {
		agent := fed.Agent(name, r.Now)
		r.Accept(operator.Register("a", agent))
		opened := r.Accept(agent.Sign("session.open", map[string]any{"region": "a", "session": name, "reason": marker}, ""))
		step := func(to string, more ...any) map[string]any {
			return fsmtest.Transition(name, to, append(more, "reason", marker, "input", marker, "directories", map[string]any{"dir": marker},
				"meta", map[string]any{
					"description": "takes the next step of " + marker,
					"person":      marker,
					"host":        marker,
				})...)
		}

		active := r.Accept(agent.Sign("session.transition", step("active"), opened.Head))
		denied := r.Submit(agent.Sign("session.transition", step("computing", "tool", marker,
			"effects", []any{map[string]any{"does": "delete", "what": "files", "where": "home", "whole": true}}), active.Head))[0]
		if denied.Accepted() || !denied.HasEntry {
			t.Fatalf("the harmful step: %+v, want a denial with an entry", denied)
		}
		ids = append(ids, name, hexOf(active.Digest), hexOf(denied.Digest), denied.EnvelopeID, fmt.Sprint(denied.Index))
	}

	r.Accept(operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "rita", "reason": marker}, ""))
	certify(r)
	return r, ids
}

// TestVisibility_PayloadsOnlyForReadersAndSigners looks for a marker in the response of every route and page.
func TestVisibility_PayloadsOnlyForReadersAndSigners(t *testing.T) {
	r, ids := newMarkedRegion(t)
	x := newCallIndex(t, r)
	withTokens, secrets := configWithTokens()
	bob := fsmtest.Key("agent-bob")
	rita := fsmtest.Key("agent-rita")
	alice := fsmtest.Key("agent-alice")
	operator := fed.Operators["a"]
	lower := map[string]visitor{
		"nobody":                         {},
		"the role agent":                 {token: secrets[auth.Agent]},
		"an unknown key":                 {token: keyToken(fsmtest.Key("unknown"))},
		"another agent":                  {token: keyToken(bob)},
		"another agent over libp2p":      {peer: bob},
		"a revoked agent":                {token: keyToken(rita)},
		"a revoked agent over libp2p":    {peer: rita},
		"an operator's key over libp2p":  {peer: operator},
		"a forged token of the signer":   {token: forgedKeyToken(alice)},
		"an expired token of the signer": {token: strings.TrimPrefix(bearer(alice, -time.Hour), "Bearer ")},
	}

	own := []string{
		"/v1/proofs/" + ids[1] + "/bundle", "/v1/proofs/" + ids[3] + "/bundle", "/v1/sessions/alice/bundle",
		"/v1/sessions/alice/history",
		"/v1/entries", "/v1/entries/" + ids[4], "/v1/entries/" + ids[1],
	}

	for name, cfg := range map[string]api.Config{"open registration": configWithOriginLine(), "tokens": withTokens} {
		cfg.CallIndex = x
		s, _ := newServer(t, &fakeBackend{region: r}, cfg)
		for _, target := range append(own, "/tile/entries/000.p/6", "/v1/calls", "/calls/"+ids[4]+"/proof", "/ledger/"+ids[4], "/ledger/"+ids[4]+"/proof") { // first, to fill any cache
			w := visitor{token: readerToken}.send(s, http.MethodGet, target, "")
			if !hasMarker(w) || strings.Contains(w.Header().Get("Cache-Control"), "public") {
				t.Errorf("%s: a reader asks for %s: %d, Cache-Control %q: %.300s",
					name, target, w.Code, w.Header().Get("Cache-Control"), w.Body)
			}
		}

		for reads, v := range map[bool]visitor{
			true:  {peer: loginKey(auth.Reader)},
			false: {token: secrets[auth.Agent]},
		} {
			if w := v.send(s, http.MethodGet, "/sessions/alice", ""); name == "tokens" && (w.Code != http.StatusOK || hasMarker(w) != reads || strings.Contains(w.Body.String(), "bizra ui") == reads) {
				t.Errorf("%s: the page of a session, as a reader (%t): %d %s", name, reads, w.Code, w.Body)
			}
		}

		if w := (visitor{peer: bob}).send(s, http.MethodGet, "/ledger/"+ids[4], ""); !strings.Contains(w.Body.String(), "Denied</h2>") || !strings.Contains(w.Body.String(), "You need the reader role to view agent-submitted data") {
			t.Errorf("%s: the Ledger does not show an agent the denial, and how to see the rest: %d %s",
				name, w.Code, w.Body)
		}

		for _, signer := range []visitor{
			{token: keyToken(alice)},
			{peer: alice},
			{peer: bob, token: keyToken(alice)},
		} {
			for _, target := range own {
				if w := signer.send(s, http.MethodGet, target, ""); !hasMarker(w) {
					t.Errorf("%s: the signer asks for %s: %d %.300s", name, target, w.Code, w.Body)
				}
			}
			if w := signer.send(s, http.MethodGet, "/v1/sessions/rita/bundle", ""); w.Code != http.StatusForbidden && w.Code != http.StatusUnauthorized {
				t.Errorf("%s: alice asks for rita's session: %d", name, w.Code)
			}
		}

		question := `{"agent_id":"alice","action":"session.open","ihsan_score":0.99,"snr_score":0.95,"data":{"session":"alice"}}`
		for _, target := range allRequestTargets(ids...) {
			for who, v := range lower {
				if w := v.send(s, http.MethodGet, target, ""); hasMarker(w) {
					t.Errorf("%s: %s reads the marker at %s", name, who, target)
				} else if w.Code == http.StatusMethodNotAllowed && hasMarker(v.send(s, http.MethodPost, target, question)) {
					t.Errorf("%s: %s reads the marker with POST %s", name, who, target)
				}
			}
		}
	}
}

// TestKeyToken_ClientTriesAllKeys: the SDK gets the bundles of its own agents, whichever of its keys has signed.
func TestKeyToken_ClientTriesAllKeys(t *testing.T) {
	cfg, secrets := configWithTokens()
	cfg.OriginLine = fed.Document.Name + "/a"
	s, _ := newServer(t, &fakeBackend{certifiedSize: 40}, cfg)
	node := httptest.NewServer(s.Handler())
	defer node.Close()

	keys := []pci.Signer{fsmtest.Key("unknown")}
	c, err := client.New(client.Config{
		URLs:  []string{node.URL},
		Token: secrets[auth.Agent],
		Keys:  func() []pci.Signer { return keys },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if _, err := c.Bundle(t.Context(), knownDigest, true); err == nil || !strings.Contains(err.Error(), "Only readers and the agent that signed") {
		t.Errorf("without the signer's key: %v", err)
	}

	keys = append(keys, fsmtest.Key("agent-alice"))
	if _, err := c.Bundle(t.Context(), knownDigest, false); err != nil {
		t.Error(err)
	}
	if _, err := c.SessionBundle(t.Context(), "known", false); err != nil {
		t.Error(err)
	}
}

func TestKeyToken_ReportsClockSkew(t *testing.T) {
	r, ids := newMarkedRegion(t)
	cfg, _ := configWithTokens()
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	for _, left := range []time.Duration{-time.Hour, 400 * 24 * time.Hour} {
		token := strings.TrimPrefix(bearer(fsmtest.Key("agent-alice"), left), "Bearer ")
		w := visitor{token: token}.send(s, http.MethodGet, "/v1/proofs/"+ids[1]+"/bundle", "")
		if w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), "Check both clocks") {
			t.Errorf("a token that ends in %v got %d %s, want 401 and advice about clocks", left, w.Code, w.Body)
		}
	}
}

func TestVisibility_AddedEffectsOnlyForReadersAndSigners(t *testing.T) {
	r := testregion.New(t, fed, "a")
	agent, at := r.Session("alice", "s")
	call := r.Accept(agent.Sign("session.transition", map[string]any{"session": "s", "tool": "lookup"}, at.Head))

	cfg := configWithOriginLine()
	cfg.CallIndex = newCallIndex(t, r)
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	for token, want := range map[string]bool{"": false, readerToken: true, keyToken(fsmtest.Key("agent-alice")): true} {
		for _, target := range []string{"/v1/entries", "/v1/proofs/" + hexOf(call.Digest)} {
			w := visitor{token: token}.send(s, http.MethodGet, target, "")
			if w.Code != http.StatusOK || strings.Contains(w.Body.String(), `"added"`) != want {
				t.Errorf("%s: %d %s; want the added effects: %t", target, w.Code, w.Body, want)
			}
		}
	}
}

func TestVisibility_AmountsOnlyForReadersAndSigners(t *testing.T) {
	rules := fsmtest.Constitution("version: 1\nrules: [{name: daily, deny: {tool: pay}, above: {sum: amount, limit: 5, per: day}}]")
	r := testregion.New(t, fsmtest.New(1, 1, func(d *federation.Document) { d.Constitution.Rules = rules.Rules }), "a")
	alice := r.Enroll("alice", "acme")
	bob := r.Enroll("bob", "other")
	payment := r.Call(alice, "pay", "amounts", map[string]any{"amount": 777_123_000_000})

	cfg := configWithOriginLine()
	cfg.CallIndex = newCallIndex(t, r)
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	sees := func(token, target string) bool {
		return regexp.MustCompile(`777\D?123`).MatchString(visitor{token: token}.send(s, http.MethodGet, target, "").Body.String())
	}

	if !sees(readerToken, "/v1/entries") || !sees(keyToken(alice.Key), "/v1/entries") {
		t.Errorf("a reader or the signer does not see the amount of %+v", payment)
	}
	for _, target := range allRequestTargets(hexOf(payment.Digest), fmt.Sprint(payment.Index), payment.Session, "alice") {
		if sees(keyToken(bob.Key), target) {
			t.Errorf("bob sees the amount of alice's payment at %s", target)
		}
	}
}

func TestVisibility_ReusedAgentIDGrantsNothing(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	operator := r.Fed.Operator("a", r.Now)
	revoked := r.Fed.Agent("alice", r.Now)
	r.Accept(operator.Register("a", revoked))
	entry := r.Accept(revoked.Sign(action.SessionOpen, openSessionData("s1"), ""))
	r.Accept(operator.Sign(action.AgentRevoke, map[string]any{"region": "a", "agent_id": "alice"}, ""))

	successor := r.Fed.Agent("successor", r.Now)
	successor.AgentID = "alice"
	r.Accept(operator.Register("a", successor))
	opened := r.Accept(successor.Sign(action.SessionOpen, openSessionData("s2"), ""))
	unsigned := r.Seal()
	r.Apply(fsm.EncodeCertify(unsigned.Number, r.Certify(unsigned)))

	cfg, _ := configWithTokens()
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	for name, c := range map[string]struct {
		key   *pci.PrivateKey
		index int64
		want  int
	}{
		"the revoked key reads its entry": {revoked.Key, entry.Index, http.StatusUnauthorized},
		"the new key reads that entry":    {successor.Key, entry.Index, http.StatusUnauthorized},
		"the new key reads its entry":     {successor.Key, opened.Index, http.StatusOK},
	} {
		if w := (visitor{peer: c.key}).send(s, http.MethodGet, fmt.Sprintf("/v1/proofs/%d/bundle", c.index), ""); w.Code != c.want {
			t.Errorf("%s: got %d %s, want %d", name, w.Code, w.Body, c.want)
		}
	}
}
