package api_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestAForwardingNodeNeedsItsClientsToken(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	proof := []byte(proofOf(t, action.AgentRegister))

	for _, c := range []struct {
		open, member   bool
		token, refusal string
	}{
		{open: true, member: true},
		{open: true, refusal: "no login or token was provided"},
		{refusal: "no login or token was provided"},
		{member: true, refusal: "cannot authenticate an operator"},
		{member: true, token: readerToken, refusal: "has the reader role"},
		{member: true, token: "bizra_" + auth.Operator.String()},
	} {
		stream := api.StreamCheck(&fake{t: t, region: r}, api.Config{Open: c.open})
		got := stream(t.Context(), api.StreamSender{ReadReplica: c.member, Token: c.token}, proof)
		if (got == nil) != (c.refusal == "") || (got != nil && !strings.Contains(got.Detail, c.refusal)) {
			t.Errorf("an operator's action with %+v: got %v", c, got)
		}
	}
}

func TestWhichStreamedProofsNeedARole(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	agent := r.Enroll("alice", "ada")
	workstation := r.Enroll("workstation", "ada").Key
	login := loginKey(auth.Operator)
	signed := func(name string) []byte { return agent.Sign(name, map[string]any{"agent_id": "alice"}, "").Canonical() }

	f := &fake{t: t, region: r}
	f.revoked.Store(true)
	stream := api.StreamCheck(f, api.Config{})

	for name, c := range map[string]struct {
		peer    *pci.PrivateKey
		proof   []byte
		refusal string
	}{
		"an agent withdraws its own call":              {agent.Key, signed(action.ApprovalEnd), ""},
		"an agent reports a pattern":                   {agent.Key, signed(action.PatternReport), "requires the approver role"},
		"an agent approves on its owner's workstation": {workstation, signed(action.ApprovalGrant), "requires the approver role"},
		"a revoked login opens a session":              {login, signed(action.SessionOpen), ""},
		"a revoked login registers an agent":           {login, signed(action.AgentRegister), "This login is not valid"},
	} {
		got := stream(t.Context(), api.StreamSender{Key: c.peer.Public()}, c.proof)
		if (got == nil) != (c.refusal == "") || (got != nil && !strings.Contains(got.Detail, c.refusal)) {
			t.Errorf("%s: got %v, want the refusal %q", name, got, c.refusal)
		}
	}

	if got := stream(t.Context(), api.StreamSender{}, []byte("{")); got == nil || got.Code == pci.RejectRoleViolation {
		t.Errorf("a malformed proof: got %v, want the decoder's rejection", got)
	}
}

func TestATokenIsForwardedOnlyWithProofsThatNeedIt(t *testing.T) {
	var forwarded []string
	f := &fake{submit: func(ctx context.Context, _ [][]byte) ([]api.ProofResult, error) {
		forwarded = append(forwarded, auth.FromContext(ctx).ForwardedToken())
		return []api.ProofResult{receipt(pci.Success, knownDigest)}, nil
	}}
	cfg, secrets := withRoles()
	s, _ := newServer(t, f, cfg)

	operator := visitor{token: secrets[auth.Operator]}
	operator.ask(s, http.MethodPost, "/v1/proofs", proofOf(t, action.SessionOpen))
	operator.ask(s, http.MethodPost, "/v1/proofs", proofOf(t, action.AgentRegister))
	if want := []string{"", operator.token}; !slices.Equal(forwarded, want) {
		t.Errorf("an agent's action and an operator's reach the backend with the tokens %q, want %q", forwarded, want)
	}
}

func TestARevokedKeyGainsNothingWhenItsIDIsReused(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	operator := r.Fed.Operator("a", r.Now)
	revoked := r.Fed.Agent("alice", r.Now)
	r.Accept(operator.Register("a", revoked))
	entry := r.Accept(revoked.Sign(action.SessionOpen, opening("s1"), ""))
	r.Accept(operator.Sign(action.AgentRevoke, map[string]any{"region": "a", "agent_id": "alice"}, ""))

	successor := r.Fed.Agent("successor", r.Now)
	successor.AgentID = "alice"
	r.Accept(operator.Register("a", successor))
	opened := r.Accept(successor.Sign(action.SessionOpen, opening("s2"), ""))
	seal := r.Seal()
	r.Apply(fsm.EncodeCertify(seal.Number, r.Certify(seal)))

	cfg, _ := withRoles()
	s, _ := newServer(t, &fake{region: r}, cfg)
	for name, c := range map[string]struct {
		key   *pci.PrivateKey
		index int64
		want  int
	}{
		"the revoked key reads its entry": {revoked.Key, entry.Index, http.StatusUnauthorized},
		"the new key reads that entry":    {successor.Key, entry.Index, http.StatusUnauthorized},
		"the new key reads its entry":     {successor.Key, opened.Index, http.StatusOK},
	} {
		if w := (visitor{peer: c.key}).ask(s, http.MethodGet, fmt.Sprintf("/v1/proofs/%d/bundle", c.index), ""); w.Code != c.want {
			t.Errorf("%s: got %d %s, want %d", name, w.Code, w.Body, c.want)
		}
	}
}

func TestOnlyLoopbackRequestsWithAForeignNameCountAsRebinding(t *testing.T) {
	s, _ := newServer(t, &fake{}, api.Config{Open: true})
	for _, c := range []struct {
		local, host string
		want        int
	}{
		{"127.0.0.1", "site.example", http.StatusForbidden},
		{"127.0.0.1", "", http.StatusOK},
		{"192.0.2.1", "site.example", http.StatusOK},
	} {
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(c.local)})
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/entries/0", nil)
		r.Host = c.host

		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("a request to %s for the host %q: got %d %s, want %d", c.local, c.host, w.Code, w.Body, c.want)
		}
	}
}

func TestAReaderAboveItsRateIsNotServedAsAnAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newServer(t, &fake{}, api.Config{RequestsPerSecond: 1})
		for range 100 {
			if (visitor{token: readerToken}).ask(s, http.MethodGet, "/v1/entries/0", "").Code == http.StatusTooManyRequests {
				return
			}
		}
		t.Error("none of 100 requests in one instant got status 429, want the rate enforced")
	})
}
