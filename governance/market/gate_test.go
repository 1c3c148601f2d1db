package market_test

import (
	"testing"

	"github.com/bizra/bizra/governance/market"
)

// The gate rejects a step only if the coefficient rises, exceeds the limit, and the acquirer has more than an equal
// share.
func TestGate_RejectsOnlyIfAllConditionsHold(t *testing.T) {
	buy := func(units int64) market.Buy {
		return market.Buy{Quantity: units, Limit: market.ValueMax, Price: credit}
	}
	for _, test := range []struct {
		name     string
		capacity int64
		held     []int64
		owner    string
		action   market.Action
		passes   bool
	}{
		{"sole holder within the limit", 64, nil, "new", issueGPUs(44), true},
		{"sole holder above the limit", 64, nil, "new", issueGPUs(45), false},
		{"at most an equal share", 64, []int64{44, 1}, "b", issueGPUs(15), true},
		{"newcomer raises the coefficient", 64, []int64{44}, "new", issueGPUs(5), true},
		{"large holder raises it", 64, []int64{44, 1}, "a", issueGPUs(1), false},
		{"large holder lowers it", 64, []int64{44, 1, 1, 1}, "b", buy(20), true},
		{"buying a holder out", 64, []int64{20, 20}, "b", buy(20), false},
		{"first unit", 2, []int64{1, 1}, "new", buy(1), true},
		{"only unit", 1, []int64{1}, "new", buy(1), true},
		{"another resource", 64, []int64{44, 1}, "a", market.Issue{Quantity: 500, Price: credit}, true},
		{"prices do not count", 64, []int64{44, 1}, "a", market.Reassess{Price: 900 * credit}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := marketWithGPUHolders(t, test.capacity, test.held...)
			if test.passes {
				mustApply(t, m, start, actorFor(test.owner), test.action)
			} else {
				_, err := m.Apply(start, actorFor(test.owner), test.action)
				wantRejection(t, err, market.ReasonGini)
			}
			mustSettleEpoch(t, m, start+hour)
		})
	}
}
