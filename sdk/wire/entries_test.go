package wire

import (
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// A step that is not a call has no FATE scores, so only its action tells it from a trade.
func TestGateOf_DistinguishesLicenseFromMarketDenial(t *testing.T) {
	for name, want := range map[string]Gate{action.SessionTransition: GateLicense, action.MarketBuy: GateMarket} {
		if got := GateOf(&outcome.Receipt{Code: pci.RejectADLInvalidTx, Action: name, Index: new(int64)}); got != want {
			t.Errorf("a denied %s names the gate %q, want %q", name, got, want)
		}
	}
}
