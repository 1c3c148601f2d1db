package market_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/market"
)

func TestRules_EnforceLimits(t *testing.T) {
	for name, change := range map[string]func(*market.Rules){
		"Supply":    func(r *market.Rules) { r.Supply = market.SupplyMax + 1 },
		"UnitPrice": func(r *market.Rules) { r.UnitPrice[market.GPU] = market.ValueMax + 1 },
		"Capacity":  func(r *market.Rules) { r.Capacity[market.Consensus] = market.CapacityMax + 1 },
	} {
		rules := abundantRules()
		change(&rules)
		if _, err := market.Bootstrap(market.NewInMemory(), rules, start); !errors.Is(err, market.ErrRules) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}

	rules := abundantRules()
	rules.Supply, rules.UnitPrice[market.GPU], rules.Capacity[market.GPU] = market.SupplyMax, market.ValueMax, market.CapacityMax
	m := mustBootstrap(t, rules)

	// The most expensive possible issue must not overflow.
	_, err := m.Apply(start, actorFor("ann"), market.Issue{Resource: market.GPU, Quantity: market.QuantityMax, Price: credit})
	wantRejection(t, err, market.ReasonBalance)
}
