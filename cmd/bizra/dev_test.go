package main

import (
	"net/netip"
	"testing"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/node/daemon"
)

func TestDev_DoesNotUseGatewayPort(t *testing.T) {
	if first := netip.MustParseAddrPort(daemon.HTTPDefault).Port(); models.DefaultPort >= first {
		t.Errorf("the gateway has port %d, but `bizra dev` takes the ports from %d on", models.DefaultPort, first)
	}
}
