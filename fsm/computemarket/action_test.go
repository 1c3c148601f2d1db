package computemarket_test

import (
	"maps"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
)

func TestRead_RejectsMalformedData(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Market))
	a := r.RegisterTrader("alice")
	head := r.SubmitExpect(pci.Success, a.Agent.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	valid := map[string]map[string]any{
		"market.issue":    fsmrig.RegionData("resource", "gpu", "quantity", 1, "price_micro", fsmrig.Credit),
		"market.reassess": fsmrig.RegionData("license", 0, "price_micro", fsmrig.Credit),
		"market.buy":      fsmrig.RegionData("license", 0, "limit_micro", fsmrig.Credit, "price_micro", fsmrig.Credit),
		"market.release":  fsmrig.RegionData("license", 0),
		"market.pay":      fsmrig.RegionData("to", "x", "amount_micro", fsmrig.Credit),
	}

	tried := 0
	mustReject := func(what, action string, data map[string]any, head string) {
		t.Helper()
		tried++
		if rec := r.Submit(a.Agent.Sign(action, data, head))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
			t.Errorf("%s with %s %v got %v, want REJECT_SCHEMA without an entry", action, what, data, rec.Code)
		}
	}

	for action, data := range valid {
		if rec := r.Submit(a.Agent.Sign(action, data, ""))[0]; !rec.HasEntry {
			t.Errorf("%s of good form: %v %s", action, rec.Code, rec.Reason)
		}

		mustReject("with a state_hash", action, data, head)
		mustReject("with more", action, withField(data, "more", 1), "")
		for name := range data {
			mustReject("without "+name, action, withField(data, name, nil), "")
			mustReject("of another type "+name, action, withField(data, name, 1.5), "")
		}

		if _, has := data["license"]; has {
			mustReject("license below 0", action, withField(data, "license", -1), "")
		}
	}

	mustReject("unknown resource", "market.issue", withField(valid["market.issue"], "resource", "tpu"), "")
	mustReject("no units", "market.buy", withField(valid["market.buy"], "quantity", 0), "")
	mustReject("provider", "market.pay", withField(valid["market.pay"], "for", "bob"), "")
	mustReject("owner", "market.pay", withField(valid["market.pay"], "to", "a:b"), "")
	for _, res := range []any{
		"gpu",
		map[string]any{},
		map[string]any{"type": "gpu"},
		map[string]any{"type": "tpu", "quantity": 1},
		map[string]any{"type": "gpu", "quantity": 0},
		map[string]any{"type": "gpu", "quantity": 1, "more": 1},
	} {
		mustReject("resource", "session.transition", fsmtest.Transition("s", "active", "resource", res), head)
	}

	if tried < 50 {
		t.Errorf("only %d variants were tried", tried)
	}
}

// withField returns a copy of data with a field set, or removed if value is nil.
func withField(data map[string]any, name string, value any) map[string]any {
	c := maps.Clone(data)
	c[name] = value
	if value == nil {
		delete(c, name)
	}
	return c
}
