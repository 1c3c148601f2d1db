package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestSessions_NamedByHeaderAndEndedWhenIdle(t *testing.T) {
	h, _ := newSingleBackendHarness(t, respondWith(http.StatusOK, chatResponse))
	for want, header := range map[string][]string{
		"own":    {HeaderSession, "own", "X-Claude-Code-Session-Id", "claude"},
		"claude": {"X-Claude-Code-Session-Id", "claude"},
		"codex":  {"session-id", "codex"},
		"older":  {"session_id", "older"},

		ListTokens(h.home.Dir)[0].ID + "-": nil,
	} {
		_, got := h.expectStatus(200, pathChat, requestBody("m", ""), header...)
		if r := h.awaitRecord(got.Get(HeaderProof)); !strings.HasPrefix(r.Session, want) {
			t.Errorf("with %q, the session is %s, want %s", header, r.Session, want)
		}
	}
	h.stop()
	s, idle := &h.sessions, time.Now().Add(-sessionIdle)
	for key := range s.open {
		if key.id == "own" || key.id == "claude" {
			s.open[key] = sessionUse{map[string]int{"claude": 1}[key.id], idle}
		}
	}
	before, err := h.home.Status()
	noError(t, err)
	s.endIdleTurns(t.Context(), h.governor, sessionIdle)
	if after, err := h.home.Status(); err != nil || len(s.open) != 4 || len(after.Unsent) != len(before.Unsent)+1 {
		t.Errorf("%d sessions are open, and the outbox went from %+v to %+v (%v); want the end of the idle one only",
			len(s.open), before, after, err)
	}
	for i := range sessionsMax - 4 {
		s.countInFlight(sessionKey{id: fmt.Sprint(i)}, 1)
	}
	for _, want := range []int{sessionsMax, sessionsMax + 1 - 3} {
		s.endIdleTurns(t.Context(), h.governor, sessionIdle)
		if len(s.open) != want {
			t.Errorf("%d sessions are open, want %d", len(s.open), want)
		}
		s.countInFlight(sessionKey{id: "one more"}, 1)
	}
}
