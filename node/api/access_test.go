package api_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// withRoles returns a configuration in which strangers have no role, and the [fake]'s token for each role.
func withRoles() (api.Config, map[auth.Role]string) {
	secrets := map[auth.Role]string{auth.Anonymous: ""}
	for _, role := range auth.Roles() {
		secrets[role] = "bizra_" + role.String()
	}
	return api.Config{Origin: origin, SSO: new(auth.SSO)}, secrets
}

const (
	readerToken  = "bizra_reader"
	backupToken  = "bizra_backup"
	revokedToken = "bizra_revoked"

	approverTokenOf = "bizra_approver_of_" // and an owner
)

var revokedLogin = fsmtest.Key("login-revoked")

func loginKey(role auth.Role) *pci.PrivateKey { return fsmtest.Key("login-" + role.String()) }

func (f *fake) OpenRegistration() bool { return !f.closed }

func (f *fake) Token(secret string) (auth.Identity, error) {
	if secret == backupToken {
		return auth.Identity{Name: "backup", Role: auth.Reader}, nil
	}
	if owner, found := strings.CutPrefix(secret, approverTokenOf); found {
		return auth.Identity{Name: "bot of " + owner, Role: auth.Approver, Owner: owner}, nil
	}
	if secret == revokedToken {
		return auth.Identity{}, auth.ErrEnded
	}

	role, err := auth.ParseRole(strings.TrimPrefix(secret, "bizra_"))
	if err != nil {
		return auth.Identity{}, auth.ErrUnknown
	}
	if f.revoked.Load() {
		return auth.Identity{}, auth.ErrEnded
	}
	return auth.Identity{Name: "ada-" + role.String(), Role: role}, nil
}

var logins = map[[32]byte]string{
	loginKey(auth.Reader).Public():   readerToken,
	loginKey(auth.Operator).Public(): "bizra_operator",
	revokedLogin.Public():            revokedToken,
}

// approverLogin returns the login of the approver that signs with the key of the agent with an id.
func approverLogin(id string) *pci.PrivateKey { return fsmtest.Key("login-of-" + id) }

var approverLogins = map[[32]byte][32]byte{
	approverLogin("fay").Public():  fsmtest.Key("agent-fay").Public(),
	approverLogin("sam").Public():  fsmtest.Key("agent-sam").Public(),
	approverLogin("boss").Public(): fsmtest.Key("agent-boss").Public(),
}

func (f *fake) Login(key [32]byte) (auth.Identity, error) {
	if signs, found := approverLogins[key]; found {
		return auth.Identity{Name: "an approver", Role: auth.Approver, Key: signs}, nil
	}
	return f.Token(logins[key])
}

func proofOf(t *testing.T, action string) string {
	t.Helper()
	data, err := pci.FromGo(map[string]any{"n": 1})
	if err != nil {
		t.Fatal(err)
	}
	e, err := pci.Sign(pci.Draft{AgentType: "PAT", AgentID: "agent", Action: action, Data: data, PolicyHash: knownDigest, IhsanScore: 0.99, SNRScore: 0.95, Timestamp: time.Now()}, fsmtest.Key("agent"))
	if err != nil {
		t.Fatal(err)
	}
	return string(e.Canonical())
}

// TestRoles checks that a token allows exactly what its role may do.
func TestRoles(t *testing.T) {
	cfg, secrets := withRoles()
	s, _ := newServer(t, &fake{}, cfg)
	for _, c := range []struct {
		method, target, body string
		least                auth.Role
	}{
		{"GET", "/healthz", "", auth.Anonymous},
		{"GET", "/v1/policy", "", auth.Anonymous},
		{"POST", "/v1/proofs", proofOf(t, "session.open"), auth.Anonymous},
		{"GET", "/v1/status", "", auth.Agent},
		{"GET", "/metrics", "", auth.Agent},
		{"GET", "/network", "", auth.Agent},
		{"GET", "/tile/0/000.p/1", "", auth.Agent},
		{"GET", "/v1/proofs/" + knownDigest + "/attachments", "", auth.Reader},
		{"GET", "/v1/calls", "", auth.Reader},
		{"POST", "/v1/proofs", proofOf(t, "approval.grant"), auth.Approver},
		{"POST", "/v1/proofs", proofOf(t, "agent.register"), auth.Operator},
		{"POST", "/v1/proofs", proofOf(t, "region.voter"), auth.Operator},
		{"POST", "/v1/federation/adoptions", "{}", auth.Operator},
	} {
		for role, secret := range secrets {
			want := 0
			switch {
			case role >= c.least && (role != auth.Approver || c.least != auth.Reader):
			case secret == "":
				want = http.StatusUnauthorized
			default:
				want = http.StatusForbidden
			}

			var headers []string
			if secret != "" {
				headers = []string{"Authorization", "Bearer " + secret}
			}

			w := call(s, c.method, c.target, c.body, headers...)
			refused := w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden
			if refused != (want != 0) || refused && w.Code != want {
				t.Errorf("as %v: %s %s %.60s: %d %s; want denial status %d (0: none)", role, c.method, c.target, c.body, w.Code, w.Body, want)
			}
			if refused && !strings.Contains(recorded(t, w, want).Detail, "operator") {
				t.Errorf("%s does not say who can help", w.Body)
			}
		}
	}

	// A batch has an answer for each line.
	w := call(s, "POST", "/v1/proofs", proofOf(t, "agent.revoke")+"\n"+proofOf(t, "session.open"), "Content-Type", wire.MediaNDJSON)
	if lines := strings.Split(w.Body.String(), "\n"); len(lines) != 3 || !strings.Contains(lines[0], `"status":401`) || !strings.Contains(lines[1], "SUCCESS") {
		t.Errorf("a batch: %s", w.Body)
	}
}

// TestEveryRouteChecksEveryKindOfSender compares each refusal with the role of the route.
func TestEveryRouteChecksEveryKindOfSender(t *testing.T) {
	closed, _ := newServer(t, &fake{closed: true}, withOrigin())
	public, _ := newServer(t, &fake{}, withOrigin())
	open, _ := newServer(t, &fake{closed: true}, api.Config{Open: true})
	wildcard := regexp.MustCompile(`\{[a-z.]+\}`)

	for who, c := range map[string]struct {
		at   *server
		from visitor
		has  auth.Role
	}{
		"a stranger on loopback":         {closed, visitor{}, auth.Anonymous},
		"the token of an operator's key": {closed, visitor{token: tokenOfKey(fed.Operators["a"])}, auth.Anonymous},
		"the token of a login's key":     {closed, visitor{token: tokenOfKey(loginKey(auth.Operator))}, auth.Anonymous},
		"a node's key":                   {closed, visitor{peer: fsmtest.Key("a-1")}, auth.Agent},
		"a reader's login":               {closed, visitor{peer: loginKey(auth.Reader)}, auth.Reader},
		"an operator's login":            {closed, visitor{peer: loginKey(auth.Operator)}, auth.Operator},
		"an operator's key in public":    {public, visitor{peer: fed.Operators["a"]}, auth.Agent},
		"a peer of an open node":         {open, visitor{peer: fsmtest.Key("a-1")}, auth.Agent},
		"a stranger at an open address":  {open, visitor{}, auth.Operator},
	} {
		for pattern, needs := range api.RouteRoles() {
			target := wildcard.ReplaceAllString(strings.TrimSuffix(pattern, "{$}"), knownDigest)
			w := c.from.ask(c.at, http.MethodGet, target, "")
			if w.Code == http.StatusMethodNotAllowed {
				w = c.from.ask(c.at, w.Header().Get("Allow"), target, "{}")
			}
			refused := w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden

			// A wrong parameter is refused first. Routes for lower roles may also ask for a certain key.
			tooMuch := c.has < needs && !refused && w.Code != http.StatusBadRequest
			tooLittle := c.has >= max(needs, auth.Reader) && needs > auth.Anonymous && refused && pattern != "/v1/backups"
			if tooMuch || tooLittle {
				t.Errorf("%s has the role %v, and %s needs %v: %d %.200s", who, c.has, pattern, needs, w.Code, w.Body)
			}
		}

		// A page reads through other routes, with the visitor's role.
		page := c.from.ask(c.at, http.MethodGet, "/ledger/7", "")
		readsAll := page.Code == http.StatusOK && !strings.Contains(page.Body.String(), "You need the reader role to view agent-submitted data")
		if calls := c.from.ask(c.at, http.MethodGet, "/calls", ""); c.has == auth.Agent && (readsAll || calls.Code != http.StatusForbidden) {
			t.Errorf("%s reads more through pages: whole entries %v, calls with status %d", who, readsAll, calls.Code)
		}
	}
}

// TestPagesNeedLogin: a browser without a cookie is sent to the login page. With a cookie, it sees what the role may
// see.
func TestPagesNeedLogin(t *testing.T) {
	cfg, secrets := withRoles()
	s, _ := newServer(t, &fake{}, cfg)
	if w := call(s, "GET", "/calls?since=7d", "", "Accept", "text/html"); w.Code != http.StatusSeeOther || w.Header().Get("Location") != "/login?next=%2Fcalls%3Fsince%3D7d" {
		t.Errorf("without a cookie: %d to %q", w.Code, w.Header().Get("Location"))
	}
	if w := call(s, "GET", "/login?next=/network", ""); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), `value="/network"`) {
		t.Errorf("the login: %d %s", w.Code, w.Body)
	}

	cookie := func(role auth.Role) []string { return []string{"Cookie", "bizra-session=" + secrets[role]} }
	if w := call(s, "GET", "/network", "", cookie(auth.Agent)...); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "Region <b>a</b>") || !strings.Contains(w.Body.String(), "Sign out") {
		t.Errorf("an agent's token shows the health of the region: %d %s", w.Code, w.Body)
	}

	for role, want := range map[auth.Role]int{auth.Agent: http.StatusForbidden, auth.Reader: http.StatusBadGateway} { // the fake node has no index, but says so only to readers
		if w := call(s, "GET", "/calls", "", cookie(role)...); w.Code != want {
			t.Errorf("%v sees the calls: %d, want %d\n%s", role, w.Code, want, w.Body)
		}
		if w := call(s, "POST", "/memory", "text=deploy", cookie(role)...); w.Code != want {
			t.Errorf("%v searches the memories: %d, want %d\n%s", role, w.Code, want, w.Body)
		}
	}

	if w := call(s, "POST", "/v1/proofs", proofOf(t, "agent.register"), cookie(auth.Operator)...); w.Code != http.StatusUnauthorized {
		t.Errorf("another site can use the cookie of an operator: %d", w.Code)
	}
}

// TestTokenRate: a token has its own limit, from any address.
func TestTokenRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would refill the limit
		cfg, secrets := withRoles()
		cfg.RequestsPerSecond = 5
		s, _ := newServer(t, &fake{}, cfg)
		codes := ""
		for range 6 {
			codes += fmt.Sprint(call(s, "GET", "/v1/status", "", "Authorization", "Bearer "+secrets[auth.Agent]).Code, " ")
		}
		if codes != "200 200 200 200 200 429 " {
			t.Errorf("six requests with one token: %s", codes)
		}
	})
}
