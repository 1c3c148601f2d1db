package ui_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMarketPage(t *testing.T) {
	check.E2E(t)

	expectWords(t, newSite(t, nil).get("/market", http.StatusOK), "This region has no market", "bizra federation propose")

	s, n, c := newRegionSite(t, func(d *federation.Document) {
		r := &market.Rules{Supply: 1_000_000 * market.Credit}
		r.Capacity[market.GPU], r.UnitPrice[market.GPU] = 64, 2*market.Credit
		d.Regions[0].Market = r
	})
	submit := func(a operate.Action, by client.Sender) {
		t.Helper()
		if _, err := a.Submit(t.Context(), c, by); err != nil {
			t.Fatal(err)
		}
	}
	agents := map[string]client.Sender{}
	for _, owner := range []string{"acme", "hooli"} {
		key, err := pci.GenerateKey()
		if err != nil {
			t.Fatal(err)
		}

		agents[owner] = client.Sender{Key: key, AgentID: owner + "-agent"}
		register := operate.RegisterAgent(operate.Agent{
			ID:    owner + "-agent",
			Type:  "PAT",
			Owner: owner,
			Key:   federation.Key(key.Public()),
		})

		for _, a := range []operate.Action{register, operate.Pay(owner, 1000*market.Credit)} {
			if _, err := (&operate.Operator{Client: c, Key: n.Operator}).Do(t.Context(), a); err != nil {
				t.Fatal(err)
			}
		}
	}
	expectWords(t, s.get("/market", http.StatusOK), "No licenses are currently held", "bizra market buy gpu 1", "No purchases have been denied by the floor")

	for range 24 {
		submit(operate.Issue("gpu", 1, 10*market.Credit), agents["acme"])
	}
	submit(operate.Issue("gpu", 2, 160*market.Credit), agents["hooli"])
	if _, err := operate.Buy(24, 2, 160*market.Credit, market.Credit).Submit(t.Context(), c, agents["acme"]); err == nil {
		t.Fatal("the floor did not deny the trade")
	}
	text := s.get("/market", http.StatusOK)
	expectWords(t, text, "2 owners hold licenses. The Gini coefficient is 0.423, above the target of 0.350", "less than their floor",
		"gpu 26 of 64 2 0.423", "acme-agent 2 0 for sale",
		"acme 1 gpu 10 0.5", "acme 24 gpu floor: 21 240", "The dashed line is the target.")
	const next = "/market?from=24"
	if strings.Contains(withoutTags(text), "hooli 2 gpu 160") || !strings.Contains(text, next) {
		t.Errorf("the first page has the last license, or no link to %s:\n%s", next, text)
	}
	expectWords(t, s.get(next, http.StatusOK), "hooli 2 gpu 160 8", "First page")
	check.Eventually(t, check.Patience, "a sample has the Gini coefficient", func() bool {
		network, err := c.Samples(t.Context())
		return err == nil && len(network.Samples) > 0 && network.Samples[0].Gini != nil && len(network.Regions) == 0
	})

	m, err := c.Market(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const hour = 3_600_000
	text = newSiteWithResponses(t, n.URL, map[string]any{
		"/v1/market/holders": wire.Holders{Holders: []wire.Holder{{Owner: "<script>", Declared: 100 * market.Credit, Taxed: m.LogTime - hour/2}}},
		"/v1/network":        wire.Network{Samples: []wire.Sample{{Time: m.LogTime - hour, Gini: new(0.7)}}},
		"/v1/market/epochs": wire.Epochs{Next: new(int64(2)), Epochs: []outcome.Epoch{
			{Time: m.LogTime - hour, Tax: 3 * market.Credit, PaidOut: 4_100_000, Each: 1_025_000, Gini: 350_000, Holders: 4},
			{Time: m.LogTime - 2*hour, Gini: 200_000},
		}},
	}).get("/market", http.StatusOK)
	expectWords(t, text, "<script> none 100 2.5", "3 4.1 1.02 each 0.350 4")
	for _, want := range []string{
		"past hour: from 0.700 to 0.423", "by settlement: from 0.200 to 0.350", "/market?before=2",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the page has no %q:\n%s", want, text)
		}
	}
}
