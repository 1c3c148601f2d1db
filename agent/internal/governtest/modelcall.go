package governtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

// ModelRequest returns an empty request of [Bot] to an edge backend. The model has the name of the session.
func ModelRequest(session string) *modelcall.Request {
	return &modelcall.Request{
		Agent:   Bot,
		Session: session,
		Model:   session,
		Backend: "b",
		Tier:    models.Edge,
		Body:    []byte("{}"),
	}
}

// PromptTo returns a priced request of agent "a" to a backend of a tier.
func PromptTo(tier, prompt string) *modelcall.Request {
	return &modelcall.Request{
		Agent:     "a",
		Session:   "s",
		API:       "chat",
		Model:     "smol",
		Backend:   "b",
		Tier:      tier,
		Why:       "it is the first",
		InputMax:  700,
		OutputMax: 300,
		Body:      fmt.Appendf(nil, `{"model":"smol","messages":[{"role":"user","content":%q}]}`, prompt),
		Price:     &models.Price{Input: 3, Cached: 0.3, Output: 15},
	}
}

// BoundedModelRequest returns a request to a local backend that reserves the given numbers of tokens.
func BoundedModelRequest(session string, input, output int64) *modelcall.Request {
	return &modelcall.Request{
		Agent:     "writer",
		Session:   session,
		API:       "chat",
		Model:     "m",
		Backend:   "b",
		Tier:      models.Local,
		Body:      []byte(`{}`),
		InputMax:  input,
		OutputMax: output,
	}
}

// WithRule returns the default rules and one more, as a team writes it.
func WithRule(t *testing.T, rule string) *constitution.Constitution {
	t.Helper()
	const head = "version: 1\nextends: default\nrules:\n  - name: tier\n    message: Use another model.\n    "
	c, err := constitution.Parse([]byte(head + rule + "\n"))
	noError(t, err)
	return c
}

// TokensADay returns a budget that limits only the tokens per day.
func TokensADay(n int64) budget.Limits { return budget.Limits{Day: budget.Amount{Tokens: n}} }

// MustAllowModelCall returns the ticket of a request, and ends the test unless the verdict is allow.
func MustAllowModelCall(t testing.TB, h *Home, m *modelcall.Request) *modelcall.Ticket {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), m)
	if ticket == nil || d.Verdict != effect.Allow {
		t.Fatalf("a request to the tier %s: %+v, want it allowed", m.Tier, d)
	}
	return ticket
}

// MustReserve reserves a request's tokens in the budget, and ends the test if they do not fit.
func MustReserve(t *testing.T, h *Home, m *modelcall.Request) *modelcall.Ticket {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), m)
	if ticket == nil {
		t.Fatalf("a request for %d + %d tokens is refused: %s", m.InputMax, m.OutputMax, d.Message())
	}
	return ticket
}

// WantOverLimit checks that a request gets a recorded denial whose message contains each of says.
func WantOverLimit(t *testing.T, h *Home, m *modelcall.Request, says ...string) {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), m)
	isMissing := func(part string) bool { return !strings.Contains(d.Message(), part) }
	if ticket != nil || d.Verdict != effect.Deny || d.Record == "" || slices.ContainsFunc(says, isMissing) {
		t.Fatalf("a request for %d + %d tokens gets %+v, want a recorded refusal that says %q",
			m.InputMax, m.OutputMax, d, says)
	}
}
