package api_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/access"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// withRoles returns a configuration in which each role has a token, which is also its cookie.
func withRoles(t *testing.T) (api.Config, map[access.Role]string) {
	t.Helper()
	secrets, file := map[access.Role]string{access.Anybody: ""}, ""
	for _, role := range access.Roles() {
		secret, line, err := access.NewToken("ada-"+role.String(), role)
		if err != nil {
			t.Fatal(err)
		}
		secrets[role], file = secret, file+line
	}

	tokens, err := access.ParseTokens([]byte(file))
	if err != nil {
		t.Fatal(err)
	}

	c, err := access.New(tokens, nil)
	if err != nil {
		t.Fatal(err)
	}

	cfg := readers()
	cfg.Access = c
	return cfg, secrets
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
	cfg, secrets := withRoles(t)
	s, _ := newServer(t, &fake{}, cfg)
	for _, c := range []struct {
		method, target, body string
		least                access.Role
	}{
		{"GET", "/healthz", "", access.Anybody},
		{"GET", "/v1/policy", "", access.Anybody},
		{"POST", "/v1/proofs", proofOf(t, "session.open"), access.Anybody},
		{"GET", "/v1/status", "", access.Agent},
		{"GET", "/metrics", "", access.Agent},
		{"GET", "/network", "", access.Agent},
		{"GET", "/tile/0/000.p/1", "", access.Agent},
		{"GET", "/v1/proofs/" + knownDigest + "/texts", "", access.Reader},
		{"GET", "/v1/activity", "", access.Reader},
		{"POST", "/v1/proofs", proofOf(t, "approval.grant"), access.Approver},
		{"POST", "/v1/proofs", proofOf(t, "agent.register"), access.Operator},
		{"POST", "/v1/proofs", proofOf(t, "region.voter"), access.Operator},
		{"POST", "/v1/federation/adoptions", "{}", access.Operator},
	} {
		for role, secret := range secrets {
			want := 0
			switch {
			case role >= c.least:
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
	w := call(s, "POST", "/v1/proofs", proofOf(t, "agent.revoke")+"\n"+proofOf(t, "session.open"), "Content-Type", client.MediaNDJSON)
	if lines := strings.Split(w.Body.String(), "\n"); len(lines) != 3 || !strings.Contains(lines[0], `"status":401`) || !strings.Contains(lines[1], "SUCCESS") {
		t.Errorf("a batch: %s", w.Body)
	}

	// A reader token works here too.
	if w := call(s, "GET", "/v1/status", "", "Authorization", bearer(reader(), client.ReaderTokenLongest/2)); w.Code != http.StatusOK {
		t.Errorf("a reader key: %d %s", w.Code, w.Body)
	}
}

// TestPagesNeedLogin: a browser without a cookie is sent to the login page. With a cookie, it sees what the role may
// see.
func TestPagesNeedLogin(t *testing.T) {
	cfg, secrets := withRoles(t)
	s, _ := newServer(t, &fake{}, cfg)
	if w := call(s, "GET", "/activity?since=7d", "", "Accept", "text/html"); w.Code != http.StatusSeeOther || w.Header().Get("Location") != "/login?next=%2Factivity%3Fsince%3D7d" {
		t.Errorf("without a cookie: %d to %q", w.Code, w.Header().Get("Location"))
	}
	if w := call(s, "GET", "/login?next=/network", ""); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), `value="/network"`) {
		t.Errorf("the login: %d %s", w.Code, w.Body)
	}

	cookie := func(role access.Role) []string { return []string{"Cookie", "bizra-session=" + secrets[role]} }
	if w := call(s, "GET", "/network", "", cookie(access.Agent)...); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "Region <b>a</b>") || !strings.Contains(w.Body.String(), "Sign out") {
		t.Errorf("an agent's token shows the health of the region: %d %s", w.Code, w.Body)
	}

	for role, want := range map[access.Role]int{access.Agent: http.StatusForbidden, access.Reader: http.StatusBadGateway} { // the fake node has no index, but says so only to readers
		if w := call(s, "GET", "/activity", "", cookie(role)...); w.Code != want {
			t.Errorf("%v sees the calls: %d, want %d\n%s", role, w.Code, want, w.Body)
		}
		if w := call(s, "POST", "/memory", "text=deploy", cookie(role)...); w.Code != want {
			t.Errorf("%v searches the memories: %d, want %d\n%s", role, w.Code, want, w.Body)
		}
	}

	if w := call(s, "POST", "/v1/proofs", proofOf(t, "agent.register"), cookie(access.Operator)...); w.Code != http.StatusUnauthorized {
		t.Errorf("another site can use the cookie of an operator: %d", w.Code)
	}
}

// TestTokenRate: a token has its own limit, from any address.
func TestTokenRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would refill the limit
		cfg, secrets := withRoles(t)
		cfg.RequestsPerSecond = 5
		s, _ := newServer(t, &fake{}, cfg)
		codes := ""
		for range 6 {
			codes += fmt.Sprint(call(s, "GET", "/v1/status", "", "Authorization", "Bearer "+secrets[access.Agent]).Code, " ")
		}
		if codes != "200 200 200 200 200 429 " {
			t.Errorf("six requests with one token: %s", codes)
		}
	})
}
