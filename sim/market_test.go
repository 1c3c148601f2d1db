package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// TestMarket_KeepsInvariantsInEveryRegion lets owners trade in every region for several hours of log time. It sets the
// clocks forward instead of waiting.
func TestMarket_KeepsInvariantsInEveryRegion(t *testing.T) {
	const hours, credit = 3, market.Credit
	withTestbed(t, func(c *world.Config) {
		c.Voters = 1
		c.Change = enableMarkets
		c.Seed = 11
	}, func(t *testing.T, w *testbed) {
		ahead := time.Duration(0)
		nonces := 0
		fresh := func(d *pci.Draft) {
			nonces++
			copy(d.Nonce[:], fmt.Sprintf("market %d %d", w.Config.Seed, nonces))
		}
		for _, region := range w.Regions() {
			if err := w.submitToFirstVoter(t.Context(), region, w.SignRegistration(region, w.Agent(region))); err != nil {
				t.Fatal(err)
			}
		}

		for hour := range hours {
			for _, region := range w.Regions() {
				agent, operator := w.Agent(region), w.Fed.Operator(region, 0)
				now := time.Now().Add(ahead).UnixMilli()
				agent.NowMillis, operator.NowMillis = now, now
				in := func(action string, data map[string]any) {
					t.Helper()
					signer := agent
					if action == "market.pay" {
						signer = operator
					}
					data["region"] = region
					if err := w.submitToFirstVoter(t.Context(), region, signer.Sign(action, data, "", fresh)); err != nil {
						t.Fatal(err)
					}
				}

				in("market.pay", map[string]any{"to": "owner-of-" + agent.AgentID, "amount_micro": 100 * credit})
				in("market.issue", map[string]any{"resource": "gpu", "quantity": 2, "price_micro": 5 * credit})
				in("market.reassess", map[string]any{"license": hour, "price_micro": 4 * credit})
			}

			ahead += time.Hour
			for _, n := range w.All() {
				n.Machine.ClockSkew.Store(int64(ahead))
			}
		}

		for _, region := range w.Regions() {
			agent := w.Agent(region)
			agent.NowMillis = time.Now().Add(ahead).UnixMilli()
			if err := w.submitToFirstVoter(t.Context(), region, agent.Sign("session.open", map[string]any{"region": region, "session": "s"}, "", fresh)); err != nil {
				t.Fatal(err)
			}
			w.awaitAttested(t, 20*time.Second, region, 1+hours*4+1)
		}

		if err := w.Auditor.Audit(); err != nil {
			t.Fatal(err)
		}

		if n := w.countChecks(invariant.Gini); n != hours*4 {
			t.Errorf("%d epochs were checked", n)
		}
		if n := w.countChecks(invariant.Credits); n < 4*2 {
			t.Errorf("credits were counted %d times", n)
		}
	})
}
