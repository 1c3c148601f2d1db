package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestSpending_VisibleToReadersAndOwnersAgents(t *testing.T) {
	r := testregion.New(t, fed, "a")
	operator := fed.Operator("a", r.Now)
	for i, name := range []string{"alice", "alma", "rita"} {
		agent := fed.Agent(name, r.Now)
		r.Accept(operator.Register("a", agent))
		opened := r.Accept(agent.Sign("session.open", openSessionData(name+".1"), ""))
		r.Accept(agent.Sign("session.transition", fsmtest.Transition(name+".1", "active", "spent", map[string]any{"tokens": i + 1}), opened.Head))
	}

	r.Accept(operator.Register("a", fed.Agent("bob", r.Now)))
	r.Accept(operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "rita"}, ""))
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	all, alice := visitor{token: secrets[auth.Reader]}, fsmtest.Key("agent-alice")
	for _, c := range []struct {
		who         visitor
		query, want string
	}{
		{all, "", "alice=1 alma=2 rita=3"},
		{all, "limit=1&after=owner-of-alice", "alma=2 next"},
		{all, "agents=al", "alice=1 (alice in alice: 1) alma=2 (alma in alma: 2)"},
		{all, "agents=alma", "alma=2 (alma in alma: 2)"},
		{visitor{token: keyToken(alice)}, "", "alice=1"},
		{visitor{peer: alice}, "after=owner-of-alice", "alice=1"},
		{visitor{peer: alice}, "agents=al", "alice=1 (alice in alice: 1)"},
		{visitor{peer: alice}, "agents=rita", ""},
		{visitor{peer: fsmtest.Key("agent-bob")}, "", "bob"},
		{visitor{}, "", "refused"},
		{visitor{token: secrets[auth.Agent]}, "agents=al", "refused"},
		{visitor{peer: fsmtest.Key("agent-rita")}, "", "refused"},
		{visitor{token: keyToken(fsmtest.Key("unknown"))}, "", "refused"},
		{visitor{token: forgedKeyToken(alice)}, "", "refused"},
	} {
		w := c.who.send(s, http.MethodGet, "/v1/spending?"+c.query, "")
		got := "refused"
		if w.Code != http.StatusUnauthorized && w.Code != http.StatusForbidden {
			var page wire.Spending
			if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || w.Code != http.StatusOK {
				t.Fatalf("spending with %s: %d %s, want 200 and a page", c.query, w.Code, w.Body)
			}
			got = formatSpending(&page)
		}

		if got != c.want {
			t.Errorf("%+v asks for %q and gets %q, want %q", c.who, c.query, got, c.want)
		}
	}
}

func formatSpending(page *wire.Spending) string {
	var text strings.Builder
	for _, o := range page.Owners {
		text.WriteString(" " + strings.TrimPrefix(o.Owner, "owner-of-"))
		for _, d := range o.Days {
			fmt.Fprintf(&text, "=%d", d.Spent.Tokens)
		}
		for _, a := range o.Agents {
			fmt.Fprintf(&text, " (%s in %s: %d)", a.AgentID, a.Sessions[0].Session, a.Last.Spent.Tokens)
		}
	}

	if page.Next != "" {
		text.WriteString(" next")
	}
	return strings.TrimSpace(text.String())
}

func TestSpending_NoRouteLeaksToOtherOwner(t *testing.T) {
	r := testregion.New(t, fed, "a")
	operator := fed.Operator("a", r.Now)
	alice := fed.Agent("alice", r.Now)
	bob := fed.Agent("bob", r.Now)
	r.Accept(operator.Register("a", alice))
	r.Accept(operator.Register("a", bob))

	// Alice spends in her own session, and in one that bob has opened.
	spent := map[string]any{"tokens": 777_123_456, "cost": 777_123_456}
	amount := regexp.MustCompile(`777\D?123\D?456`)
	var ids []string
	for session, opener := range map[string]*fsmtest.Sender{"alice": alice, "shared": bob} {
		data := openSessionData(session)
		if opener == bob {
			data["agents"] = []any{"alice"}
		}
		opened := r.Accept(opener.Sign("session.open", data, ""))
		spending := fsmtest.Transition(session, "active", "spent", spent)
		step := r.Accept(alice.Sign("session.transition", spending, opened.Head))
		ids = append(ids, session, hexOf(step.Digest), fmt.Sprint(step.Index))
	}
	certify(r)

	cfg, secrets := configWithTokens()
	cfg.CallIndex = newCallIndex(t, r)
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	sees := func(who visitor, target string) bool {
		return amount.MatchString(who.send(s, http.MethodGet, target, "").Body.String())
	}

	allowed := map[string]visitor{"a reader": {token: secrets[auth.Reader]}, "alice": {peer: alice.Key}}
	for name, who := range allowed {
		for _, target := range []string{"/v1/entries", "/v1/entries/" + ids[2], "/v1/sessions/alice/trace"} {
			if !sees(who, target) {
				t.Errorf("%s does not see the tokens at %s", name, target)
			}
		}
	}

	others := map[string]visitor{
		"the role agent":  {token: secrets[auth.Agent]},
		"bob":             {token: keyToken(bob.Key)},
		"bob over libp2p": {peer: bob.Key},
	}
	for name, who := range others {
		for _, target := range allRequestTargets(ids...) {
			if sees(who, target) {
				t.Errorf("%s sees what alice has spent at %s", name, target)
			}
		}
	}
}
