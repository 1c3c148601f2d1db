package ui_test

import (
	"net/http"
	"testing"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestNetworkPage_ForecastsDiskUse(t *testing.T) {
	check.E2E(t)

	growth := new(int64(1 << 20))
	for want, disk := range map[string]wire.DiskStatus{
		"Never":                                 {GrowthBytes: growth},
		"2031-05-06":                            {GrowthBytes: growth, FullOn: "2031-05-06"},
		"requires about " + format.Bytes(1<<30): {GrowthBytes: growth, SteadyBytes: 1 << 30},
	} {
		s := newSiteWithResponses(t, sharedNode.URL, map[string]any{"/v1/status": wire.Status{Ready: true, Disk: &disk}})
		expectWords(t, s.get("/network", http.StatusOK), want, format.Bytes(*growth))
	}
}
