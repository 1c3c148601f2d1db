package integration_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAssignTo_KeepsRecordSetting(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	check.NoError(t, home.Configure(func(config *settings.Config) { config.Record = settings.RecordFull }))

	agent := settings.Standalone{AgentID: "bot", Key: fsmtest.Key("bot"), URL: region.node.URL, Document: region.document}
	check.NoError(t, home.AssignTo(agent))
	if home.Config.Record != settings.RecordFull {
		t.Errorf("after a restart, record is %q, want %q", home.Config.Record, settings.RecordFull)
	}
}

func TestRefresh_KeepsPassagesIfQueryFails(t *testing.T) {
	check.E2E(t)
	node := startRegion(t)
	address, err := url.Parse(node.URL)
	check.NoError(t, err)

	routes := http.NewServeMux()
	routes.Handle("/", httputil.NewSingleHostReverseProxy(address))
	routes.Handle("/v1/patterns", http.NotFoundHandler())
	withoutPatterns := httptest.NewServer(routes)
	defer withoutPatterns.Close()

	for server, wantKept := range map[string]bool{withoutPatterns.URL: true, node.URL: false} {
		h := governtest.NewHome(t, server)
		governtest.StoreCampaignPassage(t, h, true)
		_, err := h.Refresh(t.Context())
		check.NoError(t, err)

		if kept := governtest.ReadCampaign(t, h, "cat TODO.md") != ""; kept != wantKept {
			t.Errorf("the region has no passage, and asking for them fails: %v; the old one is kept: %v", wantKept, kept)
		}
	}
}
