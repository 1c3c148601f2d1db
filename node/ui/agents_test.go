package ui_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAgentsPage(t *testing.T) {
	check.E2E(t)

	s := newRulesRig(t)
	var last string
	for _, number := range []int{1, 5} {
		last = s.submitCall("look", map[string]any{"serial": map[string]any{"machine": "m1", "series": "s1", "number": number}})
	}

	text := s.get("/agents", http.StatusOK)
	expectWords(t, text, "has 1 agent. Records from 1 agent are missing", "bot acme no 0.83 closed support", "Records 2 to 4 are missing",
		"fay approver, as fay-key fay no 0.83 closed finance unknown")
	if !strings.Contains(text, `href="/ledger/`+last+`?`) {
		t.Errorf("the last record is not entry %s:\n%s", last, text)
	}

	for range 40 {
		s.submitCall("export", nil)
	}
	expectWords(t, s.get("/agents", http.StatusOK), "open until")

	for i := range 49 {
		s.register(operate.Agent{ID: fmt.Sprint("a-", i), Owner: "acme"})
	}
	expectWords(t, s.get("/agents", http.StatusOK), "Showing 50 agents", "Next page")
	expectWords(t, s.get("/agents?after=bot", http.StatusOK), "Showing 0 agents.", "fay-key")
}

func TestAgentsPage_StreamsOnlyBeats(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	r := check.Must(http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/agents", nil))
	r.Header.Set("Accept", wire.MediaEvents)
	res := check.Must(http.DefaultClient.Do(r))
	defer res.Body.Close()

	const want = "retry: 2000\n\nevent: beat\n"
	check.Equal(t, string(check.Must(io.ReadAll(io.LimitReader(res.Body, int64(len(want)))))), want)
}

func TestAgentsPage_NamesGapsOnOtherPagesOnce(t *testing.T) {
	check.E2E(t)

	status := wire.Status{Ready: true, Gaps: []outcome.Numbering{{AgentID: "elsewhere"}, {AgentID: "elsewhere"}}}
	s := newSiteWithResponses(t, sharedNode.URL, map[string]any{
		"/v1/status":     status,
		"/v1/agents":     wire.Agents{Agents: []wire.Agent{{AgentID: "bot"}}},
		"/v1/agents/bot": wire.AgentRecord{Agent: wire.Agent{AgentID: "bot", Inactive: true}},
	})
	text := withoutTags(s.get("/agents", http.StatusOK))
	if strings.Count(text, "elsewhere") != 1 || !strings.Contains(text, "inactive") {
		t.Errorf("the page says %q, want the other agent once, and an inactive one", text)
	}
}
