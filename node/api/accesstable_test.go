package api_test

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/manual"
)

const accessTableLegend = `# The response to every route and page, for every kind of credential, on every kind of node.
# TestAccessTable compares this file with the API. A changed cell is a changed right: review it as such.
#
# A cell is the HTTP status, followed by:
#   m  the response shows what the agent alice has sent
#   c  shared caches may store it
# A stream is the libp2p protocol for submissions. Its cells are "ok" and "no", or "-" for senders that are no peers.
#
# The columns:
`

// TestAccessTable records who gets what. After an intended change, run:
// BIZRA_E2E=1 go test ./node/api -run TestAccessTable -rewrite
func TestAccessTable(t *testing.T) {
	check.E2E(t) // 14,000 requests

	region, ids := newMarkedRegion(t)
	index := newCallIndex(t, region)
	sso, idToken := startOIDCProvider(t)
	senders := allSenderKinds(idToken)

	var table strings.Builder
	table.WriteString(accessTableLegend)
	for i, sender := range senders {
		fmt.Fprintf(&table, "# %2d  %s\n", i+1, sender.name)
	}

	for _, node := range []struct {
		name   string
		closed bool
		cfg    api.Config
	}{
		{name: "closed registration", closed: true},
		{name: "open registration"},
		{name: "open registration and OpenID Connect", cfg: api.Config{SSO: sso}},
		{name: "--open-http", closed: true, cfg: api.Config{Open: true}},
	} {
		node.cfg.OriginLine = originLine
		node.cfg.CallIndex = index
		node.cfg.RequestsPerSecond = -1
		backend := &fakeBackend{region: region, closedRegistration: node.closed}
		s, _ := newServer(t, backend, node.cfg)

		row := func(name string, cell func(i int, from *testSender) string) {
			line := fmt.Sprintf("%-42s", name)
			for i := range senders {
				line += fmt.Sprintf(" %-4s", cell(i, &senders[i]))
			}
			table.WriteString(strings.TrimRight(line, " ") + "\n")
		}

		table.WriteString("\n")
		row("# "+node.name, func(i int, _ *testSender) string { return fmt.Sprint(i + 1) })

		for _, pattern := range slices.Sorted(maps.Keys(api.RouteRoles())) {
			method, target := requestFor(s, pattern, ids)
			row(method+" "+pattern, func(_ int, from *testSender) string { return from.responseCell(s, method, target, "{}") })
		}

		stream := api.StreamCheck(backend, node.cfg)
		for _, name := range []string{action.SessionOpen, action.ApprovalGrant, action.AgentRegister} {
			proof := signedProof(t, name)
			row("POST /v1/proofs "+name, func(_ int, from *testSender) string {
				return from.responseCell(s, http.MethodPost, "/v1/proofs", proof)
			})
			row("stream "+name, func(_ int, from *testSender) string { return from.streamCell(stream, false, proof) })
			row("stream of a read replica "+name, func(_ int, from *testSender) string {
				return from.streamCell(stream, true, proof)
			})
		}
	}

	manual.CheckFile(t, "testdata/access.txt", table.String())
}

// testSender is a connection and the credentials of its requests.
type testSender struct {
	name                string
	peer                *pci.PrivateKey // connects over libp2p
	local, socket       bool            // connects from this machine; to the private socket
	token, cookie, host string
}

func allSenderKinds(idToken string) []testSender {
	alice := fsmtest.Key("agent-alice")
	bob := fsmtest.Key("agent-bob")
	rita := fsmtest.Key("agent-rita")

	return []testSender{
		{name: "no credential"},
		{name: "no credential, from this machine", local: true},
		{name: "no credential, from this machine, for a foreign host name", local: true, host: "site.example"},
		{name: "a reader's token, the same", local: true, host: "site.example", token: readerToken},
		{name: "the private socket", socket: true},
		{name: "an unknown token", token: "unknown"},
		{name: "a revoked token", token: revokedToken},
		{name: "an agent's token", token: "bizra_agent"},
		{name: "a reader's token", token: readerToken},
		{name: "an approver's token", token: "bizra_approver"},
		{name: "an operator's token", token: "bizra_operator"},
		{name: "a reader's OpenID token", token: idToken},
		{name: "an operator's cookie", cookie: "bizra_operator"},
		{name: "an operator's cookie and an agent's token", cookie: "bizra_operator", token: "bizra_agent"},
		{name: "alice's key token", token: keyToken(alice)},
		{name: "alice's key token in a cookie", cookie: keyToken(alice)},
		{name: "alice's expired key token", token: strings.TrimPrefix(bearer(alice, -time.Hour), "Bearer ")},
		{name: "another agent's key token", token: keyToken(bob)},
		{name: "a revoked agent's key token", token: keyToken(rita)},
		{name: "the key token of an operator's login", token: keyToken(loginKey(auth.Operator))},
		{name: "libp2p: alice", peer: alice},
		{name: "libp2p: another agent", peer: bob},
		{name: "libp2p: another agent, with alice's key token", peer: bob, token: keyToken(alice)},
		{name: "libp2p: another agent, with an operator's token", peer: bob, token: "bizra_operator"},
		{name: "libp2p: an operator's signing key", peer: fed.Operators["a"]},
		{name: "libp2p: a reader's login", peer: loginKey(auth.Reader)},
		{name: "libp2p: a reader's login, with an operator's token", peer: loginKey(auth.Reader), token: "bizra_operator"},
		{name: "libp2p: a reader's login, with a revoked agent's key token", peer: loginKey(auth.Reader), token: keyToken(rita)},
		{name: "libp2p: an operator's login", peer: loginKey(auth.Operator)},
		{name: "libp2p: a revoked login, with an operator's token", peer: revokedLogin, token: "bizra_operator"},
		{name: "libp2p: an approver's login", peer: approverLogin("fay")},
	}
}

// conn returns the server's end of the sender's connection, and its local address.
func (from *testSender) conn() (net.Conn, net.Addr) {
	loopback := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}

	switch {
	case from.peer != nil:
		// A peer on this machine must not count as a local HTTP client.
		return peerConn{key: from.peer.Public()}, &net.UnixAddr{}
	case from.socket:
		return api.PrivateConn(connAt{ip: "127.0.0.1"}), &net.UnixAddr{}
	case from.local:
		return connAt{ip: "127.0.0.1"}, loopback
	}
	return connAt{ip: "192.0.2.1"}, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 2)}
}

func (from *testSender) send(s *server, method, target, body string) *httptest.ResponseRecorder {
	ctx, end := context.WithCancel(context.Background())
	defer end()

	conn, local := from.conn()
	ctx = context.WithValue(api.ContextOfConn(ctx, conn), http.LocalAddrContextKey, local)
	if method == http.MethodGet {
		body = ""
	}

	r := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	r.Host = cmp.Or(from.host, "localhost")
	if from.token != "" {
		r.Header.Set("Authorization", "Bearer "+from.token)
	}
	if from.cookie != "" {
		r.Header.Set("Cookie", "bizra-session="+from.cookie)
	}

	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(cancelOnFlush{w, end}, r)
	return w
}

func (from *testSender) responseCell(s *server, method, target, body string) string {
	w := from.send(s, method, target, body)
	cell := fmt.Sprint(w.Code)
	if hasMarker(w) {
		cell += "m"
	}
	if strings.Contains(w.Header().Get("Cache-Control"), "public") {
		cell += "c"
	}
	return cell
}

func (from *testSender) streamCell(
	permit func(context.Context, api.StreamSender, []byte) *pci.Reject, readReplica bool, proof string,
) string {
	if from.peer == nil {
		return "-"
	}

	sender := api.StreamSender{Key: from.peer.Public(), ReadReplica: readReplica, Token: from.token}
	if permit(submit.WithDecoded(context.Background()), sender, []byte(proof)) != nil {
		return "no"
	}
	return "ok"
}

// requestFor returns a request that matches a pattern. It prefers one that succeeds for an operator.
func requestFor(s *server, pattern string, ids []string) (method, target string) {
	operator := testSender{socket: true}
	wildcard := regexp.MustCompile(`\{[a-z.]+\}`)
	method = http.MethodGet
	pattern = strings.Replace(pattern, "{source}/{result}", "node/passed", 1)

	// The name of alice's session, the digest and the index of her steps, two tiles, and a number.
	for _, id := range []string{ids[0], ids[1], ids[4], "000.p/6", "0/000.p/6", "2"} {
		candidate := wildcard.ReplaceAllString(strings.TrimSuffix(pattern, "{$}"), id)
		if strings.HasSuffix(pattern, "/") {
			candidate += id
		}

		w := operator.send(s, method, candidate, "{}")
		if w.Code == http.StatusMethodNotAllowed {
			method, _, _ = strings.Cut(w.Header().Get("Allow"), ",")
			w = operator.send(s, method, candidate, "{}")
		}

		if w.Code == http.StatusOK {
			return method, candidate
		}
		if target == "" && w.Code != http.StatusBadRequest {
			target = candidate
		}
	}

	return method, cmp.Or(target, pattern)
}

// startOIDCProvider starts an OpenID provider, and returns the token of a person whom a rule makes a reader.
func startOIDCProvider(t *testing.T) (_ *auth.SSO, token string) {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	encode := base64.RawURLEncoding.EncodeToString

	// One document serves as the configuration and as the set of keys.
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		err := json.NewEncoder(w).Encode(object{
			"issuer":                                "http://" + r.Host,
			"jwks_uri":                              "http://" + r.Host,
			"id_token_signing_alg_values_supported": []string{"EdDSA"},
			"keys":                                  []object{{"kty": "OKP", "crv": "Ed25519", "x": encode(key[ed25519.SeedSize:])}},
		})
		if err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(provider.Close)

	sso, err := auth.NewSSO(&auth.Provider{
		Issuer: provider.URL, Client: "bizra", Rules: []auth.Rule{{Role: auth.Reader, Claim: "sub", Value: "ada"}},
	})
	if err != nil {
		t.Fatal(err)
	}

	claims := fmt.Appendf(nil, `{"iss":%q,"aud":"bizra","sub":"ada","exp":%d}`, provider.URL, time.Now().Add(time.Hour).Unix())
	signed := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode(claims)
	return sso, signed + "." + encode(ed25519.Sign(key, []byte(signed)))
}
