package market_test

import (
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

func TestEpoch_ReportsInequalityButTakesNoUnits(t *testing.T) {
	m := marketWithGPUHolders(t, 64, 44, 1, 1)
	check.NoError(t, m.Adopt(start, rulesWithGPUs(20)))

	settled := mustSettleEpoch(t, m, start+hour)
	check.Equal(t, settled, market.Settlement{Epochs: 1, Tax: 2_300_000, PaidOut: 2_299_998, Each: 766_666, Gini: 623_188})
	wantLicense(t, m, 0, 44, 44*credit)
}
