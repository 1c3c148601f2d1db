package api_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// visitor is the sender of a request.
type visitor struct {
	token        string
	peer         *pci.PrivateKey // connects over libp2p with this key
	host, accept string
}

// peerConn is a stream of libp2p, as far as the server can tell.
type peerConn struct {
	net.Conn
	key [32]byte
}

func (c peerConn) RemoteKey() []byte  { return c.key[:] }
func (peerConn) Network() string      { return "libp2p" }
func (peerConn) RemoteAddr() net.Addr { return &net.UnixAddr{} }

// firstFlush ends a stream when it has sent something.
type firstFlush struct {
	*httptest.ResponseRecorder
	end func()
}

func (w firstFlush) Flush() { w.end() }

func (v visitor) ask(s *server, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	ctx, end := context.WithCancel(context.Background())
	defer end()

	var local any = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8420}
	if v.peer != nil {
		c := peerConn{key: v.peer.Public()}
		ctx, local = api.ContextOfConn(ctx, c), c
	}

	r := httptest.NewRequestWithContext(context.WithValue(ctx, http.LocalAddrContextKey, local), method, target, strings.NewReader(body))
	r.Host = v.host
	if v.host == "" {
		r.Host = "localhost"
	}

	r.Header.Set("Accept", v.accept)
	if v.token != "" {
		r.Header.Set("Authorization", "Bearer "+v.token)
	}

	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}

	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(firstFlush{w, end}, r)
	return w
}

func tokenOfKey(key *pci.PrivateKey) string {
	return strings.TrimPrefix(bearer(key, time.Hour), "Bearer ")
}

// everyTarget returns addresses for every route and page: with each id, and with each slash and the first letter
// encoded.
func everyTarget(ids ...string) []string {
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

// markedRegion returns a region in which alice and the revoked agent rita have written the marker into all free texts
// of accepted and refused steps. Bob has signed nothing. ids name their sessions, proofs and entries.
func markedRegion(t *testing.T) (r *testregion.Region, ids []string) {
	t.Helper()
	r = testregion.New(t, fed, "a")
	operator := fed.Operator("a", r.Now)
	r.Accept(operator.Register("a", fed.Agent("bob", r.Now)))
	for _, name := range []string{"alice", "rita"} {
		agent := fed.Agent(name, r.Now)
		r.Accept(operator.Register("a", agent))
		opened := r.Accept(agent.Sign("session.open", map[string]any{"region": "a", "session": name, "reason": marker}, ""))
		step := func(to string, more ...any) map[string]any {
			return fsmtest.Transition(name, to, append(more, "reason", marker, "input", marker, "folders", map[string]any{"dir": marker},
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

// stillLedger is a ledger that no longer grows.
type stillLedger struct{ machine *fsm.Machine }

func (stillLedger) Changed() <-chan struct{} { return nil }

func (l stillLedger) View() (*fsm.View, error) { return l.machine.View() }

// indexOf returns an index of calls that follows a region.
func indexOf(t *testing.T, r *testregion.Region) *callindex.Index {
	t.Helper()
	x, err := callindex.Open(t.Context(), filepath.Join(t.TempDir(), "x.db"))
	if err != nil {
		t.Fatal(err)
	}

	var following sync.WaitGroup
	following.Go(func() { x.Follow(t.Context(), stillLedger{r.Machine}, func(err error) { t.Log(err) }) })
	t.Cleanup(func() {
		following.Wait()
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	})

	return x
}

// TestWhatAgentsSentGoesOnlyToReadersAndSigners looks for a marker in the answer of every route and page.
func TestWhatAgentsSentGoesOnlyToReadersAndSigners(t *testing.T) {
	r, ids := markedRegion(t)
	x := indexOf(t, r)
	withTokens, secrets := withRoles()
	bob := fsmtest.Key("agent-bob")
	rita := fsmtest.Key("agent-rita")
	alice := fsmtest.Key("agent-alice")
	operator := fed.Operators["a"]
	lower := map[string]visitor{
		"nobody":                         {},
		"the role agent":                 {token: secrets[auth.Agent]},
		"an unknown key":                 {token: tokenOfKey(fsmtest.Key("unknown"))},
		"another agent":                  {token: tokenOfKey(bob)},
		"another agent over libp2p":      {peer: bob},
		"a revoked agent":                {token: tokenOfKey(rita)},
		"a revoked agent over libp2p":    {peer: rita},
		"an operator's key over libp2p":  {peer: operator},
		"an expired token of the signer": {token: strings.TrimPrefix(bearer(alice, -time.Hour), "Bearer ")},
	}

	own := []string{
		"/v1/proofs/" + ids[1] + "/bundle", "/v1/proofs/" + ids[3] + "/bundle", "/v1/sessions/alice/bundle",
		"/v1/sessions/alice/history",
		"/v1/entries", "/v1/entries/" + ids[4], "/v1/entries/" + ids[1],
	}

	for name, cfg := range map[string]api.Config{"open registration": withOrigin(), "tokens": withTokens} {
		cfg.CallIndex = x
		s, _ := newServer(t, &fake{region: r}, cfg)
		for _, target := range append(own, "/tile/entries/000.p/6", "/v1/calls", "/calls/"+ids[4]+"/proof", "/ledger/"+ids[4], "/ledger/"+ids[4]+"/proof") { // first, to fill any cache
			w := visitor{token: readerToken}.ask(s, http.MethodGet, target, "")
			if !hasMarker(w) || strings.Contains(w.Header().Get("Cache-Control"), "public") {
				t.Errorf("%s: a reader asks for %s: %d, Cache-Control %q: %.300s",
					name, target, w.Code, w.Header().Get("Cache-Control"), w.Body)
			}
		}

		for reads, v := range map[bool]visitor{
			true:  {peer: loginKey(auth.Reader)},
			false: {token: secrets[auth.Agent]},
		} {
			if w := v.ask(s, http.MethodGet, "/sessions/alice", ""); name == "tokens" && (w.Code != http.StatusOK || hasMarker(w) != reads || strings.Contains(w.Body.String(), "bizra ui") == reads) {
				t.Errorf("%s: the page of a session, as a reader (%t): %d %s", name, reads, w.Code, w.Body)
			}
		}

		if w := (visitor{peer: bob}).ask(s, http.MethodGet, "/ledger/"+ids[4], ""); !strings.Contains(w.Body.String(), "Denied</h2>") || !strings.Contains(w.Body.String(), "You need the reader role to view agent-submitted data") {
			t.Errorf("%s: the Ledger does not show an agent the denial, and how to see the rest: %d %s",
				name, w.Code, w.Body)
		}

		for _, signer := range []visitor{
			{token: tokenOfKey(alice)},
			{peer: alice},
			{peer: bob, token: tokenOfKey(alice)},
		} {
			for _, target := range own {
				if w := signer.ask(s, http.MethodGet, target, ""); !hasMarker(w) {
					t.Errorf("%s: the signer asks for %s: %d %.300s", name, target, w.Code, w.Body)
				}
			}
			if w := signer.ask(s, http.MethodGet, "/v1/sessions/rita/bundle", ""); w.Code != http.StatusForbidden && w.Code != http.StatusUnauthorized {
				t.Errorf("%s: alice asks for rita's session: %d", name, w.Code)
			}
		}

		question := `{"agent_id":"alice","action":"session.open","ihsan_score":0.99,"snr_score":0.95,"data":{"session":"alice"}}`
		for _, target := range everyTarget(ids...) {
			for who, v := range lower {
				if w := v.ask(s, http.MethodGet, target, ""); hasMarker(w) {
					t.Errorf("%s: %s reads the marker at %s", name, who, target)
				} else if w.Code == http.StatusMethodNotAllowed && hasMarker(v.ask(s, http.MethodPost, target, question)) {
					t.Errorf("%s: %s reads the marker with POST %s", name, who, target)
				}
			}
		}
	}
}

// TestProxiesKeepNothingThatNeedsARole: a proxy would give its copy to anybody.
func TestProxiesKeepNothingThatNeedsARole(t *testing.T) {
	cfg, secrets := withRoles()
	s, _ := newServer(t, &fake{covers: 40}, cfg)
	for _, target := range everyTarget(knownDigest, "known") {
		w := visitor{token: secrets[auth.Operator]}.ask(s, http.MethodGet, target, "")
		if strings.Contains(w.Header().Get("Cache-Control"), "public") && (visitor{}).ask(s, http.MethodGet, target, "").Code != http.StatusOK {
			t.Errorf("%s needs a role, and has Cache-Control: %s", target, w.Header().Get("Cache-Control"))
		}
	}
}

// TestAClientProvesItsKeys: the SDK gets the bundles of its own agents, whichever of its keys has signed.
func TestAClientProvesItsKeys(t *testing.T) {
	cfg, secrets := withRoles()
	cfg.Origin = fed.Document.Name + "/a"
	s, _ := newServer(t, &fake{covers: 40}, cfg)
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

func TestAKeyTokenFromAWrongClockSaysSo(t *testing.T) {
	r, ids := markedRegion(t)
	cfg, _ := withRoles()
	s, _ := newServer(t, &fake{region: r}, cfg)
	for _, left := range []time.Duration{-time.Hour, 400 * 24 * time.Hour} {
		token := strings.TrimPrefix(bearer(fsmtest.Key("agent-alice"), left), "Bearer ")
		w := visitor{token: token}.ask(s, http.MethodGet, "/v1/proofs/"+ids[1]+"/bundle", "")
		if w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), "Check both clocks") {
			t.Errorf("a token that ends in %v got %d %s, want 401 and advice about clocks", left, w.Code, w.Body)
		}
	}
}

func TestAnAgentReadsNoTextButItsReceipts(t *testing.T) {
	r := testregion.New(t, fed, "a")
	alice, bob := fed.Agent("alice", r.Now), fed.Agent("bob", r.Now)
	operator := fed.Operator("a", r.Now)
	r.Accept(operator.Register("a", alice))
	r.Accept(operator.Register("a", bob))

	// The fake has the text "why" beside each proof.
	proofWith := func(session, member, text string) string {
		digest, _ := (&attachment.Attachment{Text: text}).Digest()
		opened := r.Accept(alice.Sign("session.open", map[string]any{"region": "a", "session": session}, ""))
		meta := map[string]any{member: digest.Fields(), "description": "takes the next step of the work"}
		step := fsmtest.Transition(session, "active", "meta", meta)
		return hexOf(r.Accept(alice.Sign("session.transition", step, opened.Head)).Digest)
	}
	receipt, beside, record := proofWith("a", "receipt", "why"), proofWith("b", "receipt", "x"), proofWith("c", "note", "why")

	cfg, _ := withRoles()
	s, _ := newServer(t, &fake{region: r}, cfg)
	for name, c := range map[string]struct {
		asker visitor
		proof string
		want  bool
	}{
		"its receipt":               {visitor{peer: alice.Key}, receipt, true},
		"a text beside its receipt": {visitor{peer: alice.Key}, beside, false},
		"its record":                {visitor{peer: alice.Key}, record, false},
		"another's receipt":         {visitor{peer: bob.Key}, receipt, false},
		"a record, as a reader":     {visitor{token: readerToken}, record, true},
	} {
		w := c.asker.ask(s, http.MethodGet, "/v1/proofs/"+c.proof+"/attachments", "")
		if got := strings.Contains(w.Body.String(), `"why"`); got != c.want {
			t.Errorf("asking for %s gives %d %s, want the text: %t", name, w.Code, w.Body, c.want)
		}
	}
}

func TestAddedEffectsGoOnlyToReadersAndSigners(t *testing.T) {
	r := testregion.New(t, fed, "a")
	agent, at := r.Session("alice", "s")
	call := r.Accept(agent.Sign("session.transition", map[string]any{"session": "s", "tool": "lookup"}, at.Head))

	cfg := withOrigin()
	cfg.CallIndex = indexOf(t, r)
	s, _ := newServer(t, &fake{region: r}, cfg)
	for token, want := range map[string]bool{"": false, readerToken: true, tokenOfKey(fsmtest.Key("agent-alice")): true} {
		for _, target := range []string{"/v1/entries", "/v1/proofs/" + hexOf(call.Digest)} {
			w := visitor{token: token}.ask(s, http.MethodGet, target, "")
			if w.Code != http.StatusOK || strings.Contains(w.Body.String(), `"added"`) != want {
				t.Errorf("%s: %d %s; want the added effects: %t", target, w.Code, w.Body, want)
			}
		}
	}
}

func TestConstitution_GoesOnlyToAgents(t *testing.T) {
	r := testregion.New(t, fed, "a")
	agent := r.Enroll("alice", "acme")
	cfg, secrets := withRoles()
	s, _ := newServer(t, &fake{region: r, closed: true}, cfg)

	for token, want := range map[string]bool{
		"": false, revokedToken: false, tokenOfKey(fsmtest.Key("stranger")): false,
		secrets[auth.Agent]: true, tokenOfKey(agent.Key): true,
	} {
		w := visitor{token: token}.ask(s, http.MethodGet, "/v1/policy", "")
		hasHash := strings.Contains(w.Body.String(), fed.Document.Constitution.PolicyHash())
		if !hasHash || strings.Contains(w.Body.String(), `"constitution"`) != want {
			t.Errorf("the token %.20q gets %d %.200s; want the hash, and the constitution: %t", token, w.Code, w.Body, want)
		}
	}
}

func TestAmountsGoOnlyToReadersAndSigners(t *testing.T) {
	rules := fsmtest.Constitution("version: 4\nrules: [{name: daily, deny: {tool: pay}, above: {sum: amount, limit: 5, per: day}}]")
	r := testregion.New(t, fsmtest.New(1, 1, func(d *federation.Document) { d.Constitution.Rules = rules.Rules }), "a")
	alice := r.Enroll("alice", "acme")
	bob := r.Enroll("bob", "other")
	payment := r.Call(alice, "pay", "amounts", map[string]any{"amount": 777_123_000_000})

	cfg := withOrigin()
	cfg.CallIndex = indexOf(t, r)
	s, _ := newServer(t, &fake{region: r}, cfg)
	visible := func(token, target string) bool {
		return regexp.MustCompile(`777\D?123`).MatchString(visitor{token: token}.ask(s, http.MethodGet, target, "").Body.String())
	}

	if !visible(readerToken, "/v1/entries") || !visible(tokenOfKey(alice.Key), "/v1/entries") {
		t.Errorf("a reader or the signer does not see the amount of %+v", payment)
	}
	for _, target := range everyTarget(hexOf(payment.Digest), fmt.Sprint(payment.Index), payment.Session, "alice") {
		if visible(tokenOfKey(bob.Key), target) {
			t.Errorf("bob sees the amount of alice's payment at %s", target)
		}
	}
}

func TestReadingAttachmentsIsLogged(t *testing.T) {
	r := testregion.New(t, fed, "a")
	payment := r.Call(r.Enroll("alice", "acme"), "pay")

	var log bytes.Buffer
	cfg := withOrigin()
	cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	cfg.CallIndex = indexOf(t, r)
	s, _ := newServer(t, &fake{region: r}, cfg)

	id := fmt.Sprint(payment.Index)
	for _, path := range []string{
		"/v1/attachments", "/v1/proofs/" + id + "/attachments", "/v1/calls", "/v1/calls/" + id, "/v1/entries", "/v1/entries/" + id,
	} {
		log.Reset()
		visitor{token: readerToken}.ask(s, http.MethodGet, path, "")
		if !regexp.MustCompile(`INFO msg="read attachments" name=\S*reader.* path=` + path + " ").Match(log.Bytes()) {
			t.Errorf("%s logs %q, want who has read attachments", path, &log)
		}
	}
}
