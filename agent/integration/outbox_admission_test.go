package integration_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func wantDenial(t *testing.T, h *governtest.Home, when, says string) {
	t.Helper()
	if got := denialReason(t, h); !strings.Contains(got, says) {
		t.Fatalf("%s, a call gets the answer %q, want a denial with %q", when, got, says)
	}
	if ticket, d := h.Meter.Before(t.Context(), governtest.ModelRequest("s1")); ticket != nil || !strings.Contains(d.Message(), says) {
		t.Fatalf("%s, a request to a model gets the answer %+v, want a denial with %q", when, d, says)
	}

	status, err := h.Status()
	check.NoError(t, err)
	if got := status.Denied[h.AgentID(governtest.Bot)]; !strings.Contains(got, says) {
		t.Errorf("%s, the status says %q, want %q", when, got, says)
	}
}

func registerBot(t *testing.T, h *governtest.Home, n *nodetest.Node) {
	t.Helper()
	key, err := h.Key(h.AgentID(governtest.Bot))
	check.NoError(t, err)
	submitAsOperator(t, h, n, operate.RegisterAgent(operate.Agent{
		ID:    h.AgentID(governtest.Bot),
		Key:   key.Public(),
		Owner: "ada",
		Type:  "PAT",
	}))
}

func TestAdmission_DeniesRevokedAgent(t *testing.T) {
	check.E2E(t)

	for name, learn := range map[string]func(*testing.T, *governtest.Home){
		"after a minute without a call": func(t *testing.T, h *governtest.Home) {
			var known map[string]any
			path := h.Glob("admissions", "*.json")[0]
			_, err := homefile.ReadJSON(path, &known)
			check.NoError(t, err)
			known["asked"] = time.Now().Add(2*time.Second - time.Minute) // the question may take two seconds
			check.NoError(t, homefile.WriteJSON(path, known, false))
		},
		"after a refused record": retryAfterPause,
	} {
		t.Run(name, func(t *testing.T) {
			n := startRegion(t, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = false })
			h := newManualHome(t, n.URL)
			wantDenial(t, h, "before its registration", "bizra access register")

			registerBot(t, h, n)
			governtest.Flush(t, h)
			runModelCall(t, h, "s1")

			submitAsOperator(t, h, n, operate.RevokeAgent(h.AgentID(governtest.Bot), "lost"))
			learn(t, h)
			wantDenial(t, h, name, "is revoked in region")

			check.NoError(t, n.Down())
			retryAfterPause(t, h)
			restarted, err := governtest.Open(h.Dir)
			check.NoError(t, err)
			wantDenial(t, restarted, "offline and after a restart", "is revoked in region")
			check.NoError(t, n.Up(t.Context()))

			// The person does what the denials say.
			check.NoError(t, os.Remove(h.KeyPath(h.AgentID(governtest.Bot))))
			wantDenial(t, h, "with a new key", "bizra access register")
			registerBot(t, h, n)
			governtest.RunCall(t, h, governtest.ListCall(t))

			retryAfterPause(t, h)
			if tokens := tokensIn(readLedger(t, n)); tokens != responseTokens || governtest.OutboxLen(t, h) != 0 || gapsOf(t, h) != "" {
				t.Errorf("the ledger has %d tokens and the gaps %q, and %d records wait; want all that the old key left",
					tokens, gapsOf(t, h), governtest.OutboxLen(t, h))
			}
		})
	}
}

func TestAdmission_UnregisteredAgentCannotFillOutbox(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = false })
	h := newManualHome(t, n.URL)
	denialReason(t, h)
	retryAfterPause(t, h)
	governtest.FillOutbox(t, h, outbox.ItemsMax/2-governtest.OutboxLen(t, h))

	for _, command := range []string{"ls", governtest.AskedCommand, governtest.DeniedCommand} {
		c := governtest.ListCall(t)
		c.Input, _ = policy.ParseInput(fmt.Appendf(nil, `{"command":%q}`, command))
		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny || governtest.OutboxLen(t, h) != outbox.ItemsMax/2 {
			t.Errorf("%s gets %s, and %d records wait; want a denial that adds none", command, d.Verdict, governtest.OutboxLen(t, h))
		}
	}
}
