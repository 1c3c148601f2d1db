package api_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
)

func TestRecoveredRegion_ServesOnlyOperators(t *testing.T) {
	cfg := configWithOriginLine()
	cfg.OperatorsOnly = func() (bool, error) { return true, nil }
	closed, _ := newServer(t, &fakeBackend{closedRegistration: true}, cfg)
	public, _ := newServer(t, &fakeBackend{}, cfg)
	wildcard := regexp.MustCompile(`\{[a-z.]+\}`)

	for who, c := range map[string]struct {
		at     *server
		from   visitor
		serves bool
	}{
		"an agent's key":                {closed, visitor{peer: fsmtest.Key("agent-alice")}, false},
		"a reader's login":              {closed, visitor{peer: loginKey(auth.Reader)}, false},
		"a reader's token":              {closed, visitor{token: readerToken}, false},
		"an approver's token":           {closed, visitor{token: "bizra_approver"}, false},
		"a remote reader in public":     {public, visitor{peer: loginKey(auth.Reader)}, false},
		"an operator's login":           {closed, visitor{peer: loginKey(auth.Operator)}, true},
		"an operator's token in public": {public, visitor{token: "bizra_operator"}, true},
	} {
		waits := 0
		for pattern, needs := range api.RouteRoles() {
			target := wildcard.ReplaceAllString(strings.TrimSuffix(pattern, "{$}"), knownDigest)
			// The stream would not end, and the route for unknown paths gets no request for "/".
			if c.serves && pattern == "/v1/events" || pattern == "/" {
				continue
			}

			w := c.from.send(c.at, http.MethodGet, target, "")
			if w.Code == http.StatusMethodNotAllowed {
				w = c.from.send(c.at, w.Header().Get("Allow"), target, "{}")
			}

			mustWait := w.Code == http.StatusServiceUnavailable && strings.Contains(w.Body.String(), "region reopen")
			if mustWait {
				waits++
			}

			// Its parameters and its usual role are checked first.
			refusedAnyway := w.Code == http.StatusBadRequest || w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden
			if isOpen := c.serves || needs == auth.Anonymous || pattern == "/metrics"; isOpen == mustWait && (isOpen || !refusedAnyway) {
				t.Errorf("%s asks for %s, which needs %v: %d %.200s", who, pattern, needs, w.Code, w.Body)
			}
		}

		if !c.serves && waits < 20 {
			t.Errorf("%s was told to wait by only %d routes", who, waits)
		}
	}
}

func TestRecoveredRegion_ServesMetricsToUsualRoles(t *testing.T) {
	cfg := configWithOriginLine()
	cfg.OperatorsOnly = func() (bool, error) { return true, nil }
	s, _ := newServer(t, &fakeBackend{closedRegistration: true}, cfg)

	for token, want := range map[string]int{
		"bizra_agent":   http.StatusOK,
		readerToken:     http.StatusOK,
		"bizra_unknown": http.StatusUnauthorized,
		"":              http.StatusUnauthorized,
	} {
		if w := (visitor{token: token}).send(s, http.MethodGet, "/metrics", ""); w.Code != want {
			t.Errorf("the token %q got %d, want %d: %.200s", token, w.Code, want, w.Body)
		}
	}
}
