package ui_test

import (
	"context"
	"errors"
	"maps"
	"math"
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// signModelCall signs the steps of a model call, as a gateway does. They lead from the state active back to it.
func (a *sessionWriter) signModelCall(on, tier, backend, model, end string, facts map[string]any) string {
	meta := func(more map[string]any) map[string]any {
		inference := map[string]any{"api": "chat", "model": model, "backend": backend, "tier": tier}
		maps.Copy(inference, more)
		return map[string]any{"description": "A call of a model.", "inference": inference}
	}
	on = a.signTransition(on, "computing", "tool", "model", "input", map[string]any{"digest": "ab", "ref": "cd"}, "meta", meta(nil))
	on = a.signTransition(on, end, "meta", meta(facts), "spent", map[string]any{"tokens": 1000, "cost": 25_000})
	return a.signTransition(on, "active")
}

func TestModelsPage(t *testing.T) {
	check.E2E(t)

	a := newSessionWriter(t, func(d *federation.Document) {
		d.Constitution.Budget.Day = budget.Amount{Tokens: 50_000, Cost: 2 * budget.Dollar}
	})
	s := newSite(t, func(c *ui.Config) {
		c.Region = a.region
		c.Calls = nil
		c.Approvals = nil
		c.Backends = func(context.Context) ([]ui.Backend, error) {
			return []ui.Backend{
				{Name: "llama", Tier: "edge", Health: "up"},
				{Name: "gpu", Tier: "local", Health: "down", Problem: "connection refused"},
			}, nil
		}
	})
	expectWords(t, s.get("/models", http.StatusOK), "No model calls have gone through bizra yet", "bizra models list", "llama up No calls yet",
		"Pool a provider or another node: no backend", "No spending yet", "No responses have been audited")
	node := &site{t: t, url: a.node.URL}
	if text := node.get("/models", http.StatusOK); strings.Contains(text, "bizra models") {
		t.Errorf("a node suggests a command that needs a workstation: %s", visibleText(text))
	}

	head := a.openSession("chat")
	for i := 1; i <= 20; i++ {
		head = a.signModelCall(head, "edge", "llama", "smol", "validated", map[string]any{
			"input_tokens":   800,
			"cached_tokens":  100,
			"output_tokens":  100,
			"first_token_ms": 10 * i,
			"took_ms":        100 * i,
		})
	}
	head = a.signModelCall(head, "edge", "llama", "smol", "failed", map[string]any{"first_token_ms": 90_000, "took_ms": 90_000})
	head = a.signModelCall(head, "pool", "cloud", "<b>large", "validated", map[string]any{
		"input_tokens":   1000,
		"cost":           25_000,
		"first_token_ms": 400,
		"took_ms":        2500,
	})
	for _, verdict := range []string{"within tolerance", "differs"} {
		audit := map[string]any{
			"provider":   "bo.share",
			"model":      "smol",
			"verdict":    verdict,
			"difference": 0.41,
			"threshold":  0.2,
		}
		head = a.signTransition(head, "computing", "tool", "audit", "meta", map[string]any{"audit": audit})
	}
	a.submitSigned()
	text := s.get("/models", http.StatusOK)
	expectWords(t, text, "22 model calls used 21,000 tokens and cost $0.03. 1 failed. 1 audit found a difference.", "21 had no price",
		"llama up smol weights unknown 21 1 failed 100 ms p95 190 ms 1 s 20,000 no price", "gpu down: connection refused",
		"cloud <b>large weights unknown 1 400 ms p95 400 ms 2.5 s 1,000 $0.03", "22,000 of 50,000 $0.55 of $2.00", "Differs smol bo.share ada.builder 0.41 threshold 0.20")
	if strings.Contains(text, "<b>large") {
		t.Error("the page does not escape the name of a model")
	}
	expectWords(t, s.get("/sessions/chat", http.StatusOK), "smol at llama “A call of a model.” 2 s claimed, done edge 1,000 tokens", `"<b>large" at cloud`+" “A call of a model.” 2.5 s claimed, done pool 1,000 tokens", "22,000 total")

	for range 2 { // no claim may overflow a sum, or make the reply large
		head = a.signModelCall(head, "pool", "cloud", strings.Repeat("m", 2000), "validated", map[string]any{
			"input_tokens":  int64(1)<<53 - 1,
			"output_tokens": -5,
			"cost":          math.Pi,
			"took_ms":       "long",
		})
	}
	a.submitSigned()
	got, err := a.region.Calls("").Models(t.Context())
	if err != nil || len(got.Used) != 3 {
		t.Fatalf("the sums are %+v (%v), want those of three models", got, err)
	}
	if u := got.Used[1]; u.Tokens != 2<<40 || len(u.Model) > 140 {
		t.Errorf("false claims add up to %d tokens of a model with a name of %d bytes, want both to be limited",
			u.Tokens, len(u.Model))
	}
}

func TestModelsPage_ShowsFaultOfGateway(t *testing.T) {
	check.E2E(t)

	s := newSite(t, func(cfg *ui.Config) {
		cfg.Backends = func(context.Context) ([]ui.Backend, error) { return nil, errors.New("the gateway is down") }
	})
	expectWords(t, s.get("/models", http.StatusOK), "The gateway is down")
}
